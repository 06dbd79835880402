//! The answers to each gateway's last batches, stored with their effects. A gateway that has lost them, with
//! a link or with the leader, repeats its batch and gets them again (SEQ4).

use isochrone_base::{Bytes, Key, NodeId};
use isochrone_kv::Error;
use isochrone_kv::sequence::Rows;

use crate::calls::Reply;
use crate::draft::Draft;

/// Answers of more bytes are not stored. If they are lost, their requests time out.
const BYTES_MAX: usize = 64 << 10;

/// The row for the answers to one batch. A later batch of the same gateway takes it over.
pub(crate) struct AnswerSlot {
    key: Key,
    number: u64,
}

impl AnswerSlot {
    /// Each gateway has so many `slots`.
    pub(crate) fn of(gateway: NodeId, number: u64, slots: u8) -> AnswerSlot {
        let slot = (number % u64::from(slots)) as u8;
        AnswerSlot { key: [&[0, b'a'][..], &gateway.0.to_be_bytes(), &[slot]].concat(), number }
    }

    pub(crate) fn write(self, draft: &mut Draft, answers: &[Bytes]) {
        if answers.iter().map(Bytes::len).sum::<usize>() <= BYTES_MAX {
            draft.put(self.key, Reply::Done(self.number, answers.to_vec()).encode());
        }
    }

    pub(crate) fn read(&self, rows: &dyn Rows) -> Result<Option<Vec<Bytes>>, Error> {
        match rows.get(&self.key)?.map(Reply::decode) {
            None => Ok(None),
            Some(Ok(Reply::Done(number, answers))) => Ok((number == self.number).then_some(answers)),
            Some(_) => Err(Error::Internal("the stored answers to a gateway are damaged".into())),
        }
    }
}
