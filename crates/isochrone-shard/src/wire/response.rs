//! A shard's answers as bytes (EN3).

use isochrone_base::codec::{DecodeError, Reader, put_bytes, put_ts, put_u64};
use isochrone_base::memory::{Bound, OutOfMemory};
use isochrone_base::{Bytes, Key, NodeId, ShardId};

use super::{
    VERSION, VERSION_OBSERVED, VERSION_STAGED, begin, is_version, put_bool, put_change, put_decision,
    put_duration, put_list, put_option, put_range, put_text, put_value, take_bool, take_change,
    take_decision, take_duration, take_list, take_option, take_range, take_text,
};
use crate::api::{
    AnchorReply, Answers, Computed, Conflict, Error, Latest, Locked, LockedRow, Page, Prepared, Record, Seen,
};
use crate::reads::changes::ChangePage;

/// What a [`super::Request`] answers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Response {
    /// To `Get`, and to a `Lock` that has read its row.
    Seen(Option<Seen>),
    /// To `Scan`.
    Page(Page),
    /// To `LookUp`.
    Answers(Answers),
    /// To `Compute`.
    Computed(Computed),
    /// To `Changes`.
    Changes(ChangePage),
    /// To `Lock`.
    Locked(Locked),
    /// To a `LockIf`: see [`LockedRow::Awaited`].
    Awaited,
    /// To a lock that reads: see [`LockedRow::Latest`].
    Latest(Latest),
    /// To `LockAndList`.
    Keys(Vec<Key>),
    /// To `LockMany`.
    EachLocked(Vec<Locked>),
    /// To `Unlock`, `Validate`, `Resolve`, `Acked` and `Alive`.
    Done,
    /// To `FollowUps`.
    EachDone(Vec<bool>),
    /// To `Prepare`, `Commit1` and `Fix`.
    Prepared(Prepared),
    /// To `Decide` and `Ask`.
    Anchor(AnchorReply),
    /// To `Probe`.
    Record(Record),
    /// To any.
    Error(Error),
}

impl From<LockedRow> for Response {
    fn from(row: LockedRow) -> Response {
        match row {
            LockedRow::Newest(seen) => Response::Seen(seen),
            LockedRow::Unread(locked) => Response::Locked(locked),
            LockedRow::Awaited => Response::Awaited,
            LockedRow::Latest(latest) => Response::Latest(latest),
        }
    }
}

fn put_row(out: &mut Vec<u8>, seen: &Option<Seen>) {
    put_option(out, seen.as_ref(), |out, s| {
        put_ts(out, s.ts);
        put_value(out, &s.value);
    });
}

fn take_row(r: &mut Reader) -> Result<Option<Seen>, DecodeError> {
    take_option(r, |r| Ok(Seen { ts: r.ts()?, value: r.bytes()? }))
}

fn put_page(out: &mut Vec<u8>, page: &Page) {
    put_list(out, &page.rows, |out, (key, value)| {
        put_bytes(out, key);
        put_value(out, value);
    });
    put_option(out, page.rest.as_ref(), put_range);
    put_ts(out, page.newest);
}

fn take_page(r: &mut Reader) -> Result<Page, DecodeError> {
    Ok(Page {
        rows: take_list(r, 2, |r| Ok((r.bytes()?, r.bytes()?)))?,
        rest: take_option(r, take_range)?,
        newest: r.ts()?,
    })
}

/// A cause without a key has the form of version 1, under the tag `plain`.
fn put_conflict(out: &mut Vec<u8>, plain: u8, conflict: &Conflict) {
    let (tag, bytes) = match conflict {
        Conflict::Other(why) => (plain, why.as_bytes()),
        Conflict::Updated(key) => (0x60, &key[..]),
        Conflict::Deleted(key) => (0x61, &key[..]),
        Conflict::ReadChanged(key) => (0x62, &key[..]),
        Conflict::Pending(key) => (0x63, &key[..]),
    };
    out.push(tag);
    put_bytes(out, bytes);
}

fn take_conflict(r: &mut Reader, tag: u8) -> Result<Conflict, DecodeError> {
    Ok(match tag {
        0x60 => Conflict::Updated(r.key()?),
        0x61 => Conflict::Deleted(r.key()?),
        0x62 => Conflict::ReadChanged(r.key()?),
        0x63 => Conflict::Pending(r.key()?),
        _ => Conflict::Other(take_text(r)?),
    })
}

fn put_error(out: &mut Vec<u8>, e: &Error) {
    match e {
        Error::Uncertain(ts) => {
            out.push(1);
            put_ts(out, *ts);
        }
        Error::Conflict(why) => put_conflict(out, 2, why),
        Error::Deadlock => out.push(3),
        Error::LockTimeout(waited) => {
            out.push(4);
            put_duration(out, *waited);
        }
        Error::BelowThreshold { ts, threshold } => {
            out.push(5);
            put_ts(out, *ts);
            put_ts(out, *threshold);
        }
        Error::NotServed(why) => {
            out.push(6);
            put_text(out, why);
        }
        Error::NotLeader { shard, leader } => {
            out.push(7);
            put_u64(out, shard.0);
            put_option(out, leader.as_ref(), |out, n| put_u64(out, u64::from(n.0)));
        }
        Error::Ambiguous(why) => {
            out.push(8);
            put_text(out, why);
        }
        Error::Invalid(why) => {
            out.push(9);
            put_text(out, why);
        }
        Error::OutOfMemory(e) => {
            out.push(11);
            put_u64(out, e.asked as u64);
            put_u64(out, e.limit as u64);
            out.push(match e.of {
                Bound::Share => 0,
                Bound::Node => 1,
                Bound::Process => 2,
            });
        }
        Error::Stopped(why) => {
            out.push(10);
            put_text(out, why);
        }
    }
}

fn take_error(r: &mut Reader) -> Result<Error, DecodeError> {
    Ok(match r.u8()? {
        1 => Error::Uncertain(r.ts()?),
        tag @ (2 | 0x60..=0x63) => Error::Conflict(take_conflict(r, tag)?),
        3 => Error::Deadlock,
        4 => Error::LockTimeout(take_duration(r)?),
        5 => Error::BelowThreshold { ts: r.ts()?, threshold: r.ts()? },
        6 => Error::NotServed(take_text(r)?),
        7 => Error::NotLeader { shard: ShardId(r.u64()?), leader: take_option(r, |r| Ok(NodeId(r.u32()?)))? },
        8 => Error::Ambiguous(take_text(r)?),
        9 => Error::Invalid(take_text(r)?),
        10 => Error::Stopped(take_text(r)?),
        11 => Error::OutOfMemory(OutOfMemory {
            asked: usize::try_from(r.u64()?).unwrap_or(usize::MAX),
            limit: usize::try_from(r.u64()?).unwrap_or(usize::MAX),
            of: match r.u8()? {
                0 => Bound::Share,
                1 => Bound::Node,
                2 => Bound::Process,
                _ => return Err(DecodeError::Invalid("kind of a memory limit")),
            },
        }),
        _ => return Err(DecodeError::Invalid("kind of a shard error")),
    })
}

impl Response {
    /// Makes it an answer that a node of cluster version 2 can read: a conflict loses its key.
    pub fn drop_conflict_key(&mut self) {
        if let Response::Error(Error::Conflict(why)) | Response::Prepared(Prepared::Refused(why)) = self {
            *why = Conflict::Other(why.to_string());
        }
    }

    /// The lowest version of the encoding that has it.
    fn version(&self) -> u8 {
        match self {
            Response::Error(Error::Conflict(why)) | Response::Prepared(Prepared::Refused(why))
                if why.key().is_some() =>
            {
                VERSION_OBSERVED
            }
            Response::Answers(_)
            | Response::Awaited
            | Response::Latest(_)
            | Response::Keys(_)
            | Response::EachDone(_) => VERSION_OBSERVED,
            Response::Prepared(Prepared::Staged)
            | Response::EachLocked(_)
            | Response::Changes(_)
            | Response::Computed(_)
            | Response::Anchor(AnchorReply::Alive)
            | Response::Error(Error::OutOfMemory(_))
            | Response::Record(Record::Staged) => VERSION_STAGED,
            _ => VERSION,
        }
    }

    /// The answer as bytes.
    pub fn encode(&self) -> Bytes {
        let room = match self {
            Response::Page(page) => page.rows.iter().map(|(k, v)| k.len() + v.len() + 8).sum(),
            Response::Seen(Some(seen)) => seen.value.len(),
            _ => 0,
        };
        let mut out = Vec::with_capacity(room + 64);
        out.push(self.version());
        match self {
            Response::Seen(seen) => {
                out.push(1);
                put_row(&mut out, seen);
            }
            Response::Page(page) => {
                out.push(2);
                put_page(&mut out, page);
            }
            Response::Answers(answers) => {
                out.push(0x62);
                put_list(&mut out, &answers.rows, |out, row| put_option(out, row.as_ref(), put_row));
                put_list(&mut out, &answers.pages, |out, page| put_option(out, page.as_ref(), put_page));
            }
            Response::Computed(computed) => {
                out.push(0x51);
                put_bytes(&mut out, &computed.output);
                put_u64(&mut out, computed.rows.into());
                put_list(&mut out, &computed.cuts, |out, key| put_bytes(out, key));
                put_ts(&mut out, computed.newest);
            }
            Response::Changes(page) => {
                out.push(0x50);
                put_u64(&mut out, page.shard.0);
                put_list(&mut out, &page.changes, put_change);
                put_option(&mut out, page.resume.as_ref(), |out, (key, ts)| {
                    put_bytes(out, key);
                    put_ts(out, *ts);
                });
            }
            Response::Locked(locked) => {
                out.push(3);
                put_bool(&mut out, locked.waited);
            }
            Response::EachLocked(all) => {
                out.push(9);
                put_list(&mut out, all, |out, locked| put_bool(out, locked.waited));
            }
            Response::Keys(keys) => {
                out.push(0x73);
                put_list(&mut out, keys, |out, key| put_bytes(out, key));
            }
            Response::EachDone(all) => {
                out.push(0x75);
                put_list(&mut out, all, |out, done| put_bool(out, *done));
            }
            Response::Done => out.push(4),
            Response::Awaited => out.push(0x60),
            Response::Latest(latest) => {
                out.push(0x61);
                put_row(&mut out, &latest.row);
                put_ts(&mut out, latest.at);
                put_bool(&mut out, latest.awaited_deleter);
            }
            Response::Prepared(prepared) => {
                out.push(5);
                match prepared {
                    Prepared::At(p) => {
                        out.push(1);
                        put_ts(&mut out, *p);
                    }
                    Prepared::Committed(c) => {
                        out.push(2);
                        put_ts(&mut out, *c);
                    }
                    Prepared::Refused(why) => put_conflict(&mut out, 3, why),
                    Prepared::PastDeadline => out.push(4),
                    Prepared::Pushed(p) => {
                        out.push(5);
                        put_ts(&mut out, *p);
                    }
                    Prepared::OutOfRange => out.push(6),
                    Prepared::Staged => out.push(7),
                }
            }
            Response::Anchor(reply) => {
                out.push(6);
                match reply {
                    AnchorReply::Decided(decision) => {
                        out.push(1);
                        put_decision(&mut out, *decision);
                    }
                    AnchorReply::Undecided => out.push(2),
                    AnchorReply::Unknown => out.push(3),
                    AnchorReply::Gone => out.push(4),
                    AnchorReply::Alive => out.push(5),
                }
            }
            Response::Record(record) => {
                out.push(7);
                match record {
                    Record::None => out.push(1),
                    Record::Prepared(p) => {
                        out.push(2);
                        put_ts(&mut out, *p);
                    }
                    Record::Committed(c) => {
                        out.push(3);
                        put_ts(&mut out, *c);
                    }
                    Record::Aborted => out.push(4),
                    Record::Staged => out.push(5),
                }
            }
            Response::Error(e) => {
                out.push(8);
                put_error(&mut out, e);
            }
        }
        out.into()
    }

    /// Reads an answer. Values stay views into `bytes`.
    ///
    /// # Errors
    /// Anything that [`Response::encode`] does not write.
    pub fn decode(bytes: Bytes) -> Result<Response, DecodeError> {
        let (version, kind, mut r) = begin(bytes)?;
        let r = &mut r;
        let response = match kind {
            1 => Response::Seen(take_row(r)?),
            2 => Response::Page(take_page(r)?),
            0x62 => Response::Answers(Answers {
                rows: take_list(r, 1, |r| take_option(r, take_row))?,
                pages: take_list(r, 1, |r| take_option(r, take_page))?,
            }),
            3 => Response::Locked(Locked { waited: take_bool(r)? }),
            9 => Response::EachLocked(take_list(r, 1, |r| Ok(Locked { waited: take_bool(r)? }))?),
            0x73 => Response::Keys(take_list(r, 1, Reader::key)?),
            0x75 => Response::EachDone(take_list(r, 1, take_bool)?),
            4 => Response::Done,
            0x60 => Response::Awaited,
            0x61 => {
                Response::Latest(Latest { row: take_row(r)?, at: r.ts()?, awaited_deleter: take_bool(r)? })
            }
            0x50 => Response::Changes(ChangePage {
                shard: ShardId(r.u64()?),
                changes: take_list(r, 13, take_change)?,
                resume: take_option(r, |r| Ok((r.key()?, r.ts()?)))?,
            }),
            0x51 => Response::Computed(Computed {
                output: r.bytes()?,
                rows: r.u32()?,
                cuts: take_list(r, 1, Reader::key)?,
                newest: r.ts()?,
            }),
            5 => Response::Prepared(match r.u8()? {
                1 => Prepared::At(r.ts()?),
                2 => Prepared::Committed(r.ts()?),
                tag @ (3 | 0x60..=0x63) => Prepared::Refused(take_conflict(r, tag)?),
                4 => Prepared::PastDeadline,
                5 => Prepared::Pushed(r.ts()?),
                6 => Prepared::OutOfRange,
                7 => Prepared::Staged,
                _ => return Err(DecodeError::Invalid("answer to a prepare")),
            }),
            6 => Response::Anchor(match r.u8()? {
                1 => AnchorReply::Decided(take_decision(r)?),
                2 => AnchorReply::Undecided,
                3 => AnchorReply::Unknown,
                4 => AnchorReply::Gone,
                5 => AnchorReply::Alive,
                _ => return Err(DecodeError::Invalid("answer of an anchor")),
            }),
            7 => Response::Record(match r.u8()? {
                1 => Record::None,
                2 => Record::Prepared(r.ts()?),
                3 => Record::Committed(r.ts()?),
                4 => Record::Aborted,
                5 => Record::Staged,
                _ => return Err(DecodeError::Invalid("record")),
            }),
            8 => Response::Error(take_error(r)?),
            _ => return Err(DecodeError::Invalid("kind of a shard answer")),
        };
        r.clone().finish()?;
        is_version(version, response.version())?;
        Ok(response)
    }
}
