//! The answers to each gateway's last batches, stored with their effects. A gateway that has lost them, with
//! a link or with the leader, repeats its batch and gets them again (SEQ4).

use isochrone_base::{Bytes, Key};
use isochrone_kv::Error;
use isochrone_kv::sequence::Rows;

use crate::calls::{Batch, Reply};
use crate::draft::Draft;

/// Answers of more bytes are not stored. If they are lost, their requests time out.
const BYTES_MAX: usize = 64 << 10;

/// The row for the answers to one batch. A later batch of the same gateway takes it over.
pub(crate) struct AnswerSlot {
    key: Key,
    /// The batch's number, mixed with a checksum of its requests. A gateway that restarts while its first
    /// batch is held up uses that number again, and must not get the other batch's answers.
    tag: u64,
}

impl AnswerSlot {
    /// Each gateway has so many `slots`.
    pub(crate) fn of(Batch { gateway, number, requests }: &Batch, slots: u8) -> AnswerSlot {
        let checksum = requests.iter().fold(0, |sum, request| crc32c::crc32c_append(sum, request));
        let tag = number ^ (u64::from(checksum) << 32);
        let slot = (number % u64::from(slots)) as u8;
        AnswerSlot { key: [&[0, b'a'][..], &gateway.0.to_be_bytes(), &[slot]].concat(), tag }
    }

    pub(crate) fn write(self, draft: &mut Draft, answers: &[Bytes]) {
        if answers.iter().map(Bytes::len).sum::<usize>() <= BYTES_MAX {
            draft.put(self.key, Reply::Done(self.tag, answers.to_vec()).encode());
        }
    }

    pub(crate) fn read(&self, rows: &dyn Rows) -> Result<Option<Vec<Bytes>>, Error> {
        match rows.get(&self.key)?.map(Reply::decode) {
            None => Ok(None),
            Some(Ok(Reply::Done(tag, answers))) => Ok((tag == self.tag).then_some(answers)),
            Some(_) => Err(Error::Internal("the stored answers to a gateway are damaged".into())),
        }
    }
}

#[cfg(test)]
mod tests {
    use isochrone_base::NodeId;

    use super::*;

    #[test]
    fn answers_belong_to_a_number_and_its_requests() {
        let tag = |number, request: &'static str| {
            AnswerSlot::of(&Batch { gateway: NodeId(1), number, requests: vec![request.into()] }, 1).tag
        };
        assert_eq!(
            [tag(7, "a"), tag(8, "a"), tag(7, "b")].map(|other| other == tag(7, "a")),
            [true, false, false]
        );
    }
}
