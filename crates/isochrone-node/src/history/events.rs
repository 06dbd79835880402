//! What one node has done or observed.

use isochrone_base::codec::{DecodeError, Reader, put_bytes, put_u64};

use super::read_time;

/// The events that are kept of a node for each subject. So a thousand splits displace no failure.
pub(super) const EVENTS_MAX: usize = 250;
/// A longer text is cut.
const TEXT_BYTES_MAX: usize = 500;

/// What an event is about. The order is part of the encoding.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Subject {
    /// A node starts, joins, is drained or leaves, or the cluster is upgraded.
    Node,
    /// A shard is split, merged or moved.
    Shard,
    /// A problem begins.
    Problem,
    /// A problem ends.
    Recovery,
}

impl Subject {
    /// All of them.
    pub const ALL: [Subject; 4] = [Subject::Node, Subject::Shard, Subject::Problem, Subject::Recovery];
}

/// Something that an operator may want to know of later.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Event {
    pub(super) serial: u64,
    /// When, by its node's clock, in microseconds since 1970.
    pub at_us: u64,
    /// What it is about.
    pub subject: Subject,
    /// A whole sentence.
    pub text: String,
}

impl Event {
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        put_u64(out, self.serial);
        put_u64(out, self.at_us);
        out.push(self.subject as u8);
        put_bytes(out, self.text.as_bytes());
    }

    pub(super) fn read(r: &mut Reader) -> Result<Event, DecodeError> {
        let (serial, at_us) = (r.u64()?, read_time(r, 1_000_000)?);
        let subject = *Subject::ALL.get(usize::from(r.u8()?)).ok_or(DecodeError::Invalid("subject"))?;
        let text = String::from_utf8(r.key()?).map_err(|_| DecodeError::Invalid("text of an event"))?;
        Ok(Event { serial, at_us, subject, text })
    }
}

pub(super) fn push(events: &mut Vec<Event>, mut event: Event) {
    event.text.truncate(event.text.floor_char_boundary(TEXT_BYTES_MAX));
    event.text.shrink_to_fit();
    let mut alike = events.iter().enumerate().rev().filter(|(_, earlier)| earlier.subject == event.subject);
    if let Some((oldest, _)) = alike.nth(EVENTS_MAX - 1) {
        events.remove(oldest);
    }
    events.push(event);
}
