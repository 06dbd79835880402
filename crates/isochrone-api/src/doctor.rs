//! The call of `isochrone doctor`: 0x62, then a byte for the scope and one that asks for details. The answer is a
//! [`Diagnosis`].

use isochrone_base::Bytes;
use isochrone_base::codec::{DecodeError, Reader, put_bytes, put_u64};

use crate::{flag, text};

const PREFIX: u8 = 0x62;

/// The [`Problem::alert`] of a node that refuses clients, or that cannot be asked.
pub const NODE_NOT_SERVING: &str = "IsochroneNodeNotServing";

/// Asks a node what is wrong.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Diagnose {
    /// With the cluster and all its nodes. Otherwise only with that node itself.
    pub whole_cluster: bool,
    /// Add the sections of [`Diagnosis::details`].
    pub details: bool,
}

/// Something that an operator should act on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Problem {
    /// The name of the alert for it, which is also its heading in the runbook.
    pub alert: String,
    /// Clients are affected now.
    pub is_critical: bool,
    /// What is wrong.
    pub what: String,
    /// What to do.
    pub remedy: String,
}

/// The answer to [`Diagnose`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Diagnosis {
    /// The critical ones first.
    pub problems: Vec<Problem>,
    /// Notes on the whole cluster, which need no action. Then come sections, each under a line that begins
    /// with `== `: the state of nodes and shards, and the metrics. It has no rows, keys or secrets.
    pub details: String,
}

impl Diagnose {
    /// The payload.
    pub fn encode(self) -> Bytes {
        vec![PREFIX, self.whole_cluster.into(), self.details.into()].into()
    }

    /// `None`: the payload is something else.
    pub fn decode(payload: &[u8]) -> Option<Diagnose> {
        let &[PREFIX, scope @ 0..=1, details @ 0..=1] = payload else { return None };
        Some(Diagnose { whole_cluster: scope == 1, details: details == 1 })
    }
}

impl Diagnosis {
    /// The payload of the answer.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        put_u64(&mut out, self.problems.len() as u64);
        for Problem { alert, is_critical, what, remedy } in &self.problems {
            out.push((*is_critical).into());
            [alert, what, remedy].into_iter().for_each(|text| put_bytes(&mut out, text.as_bytes()));
        }
        put_bytes(&mut out, self.details.as_bytes());
        out.into()
    }

    /// The inverse of [`Diagnosis::encode`].
    pub fn decode(payload: Bytes) -> Result<Diagnosis, DecodeError> {
        let (mut r, mut problems) = (Reader::new(payload), Vec::new());
        for _ in 0..r.count(4)? {
            let r = &mut r;
            problems.push(Problem {
                is_critical: flag(r)?,
                alert: text(r)?,
                what: text(r)?,
                remedy: text(r)?,
            });
        }
        let details = text(&mut r)?;
        r.finish().map(|()| Diagnosis { problems, details })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_diagnosis_decodes_whole_or_not_at_all(
            problems: Vec<(String, bool, String, String)>,
            details: String,
            garbage: Vec<u8>,
        ) {
            let problem = |(alert, is_critical, what, remedy)| Problem { alert, is_critical, what, remedy };
            let diagnosis = Diagnosis { problems: problems.into_iter().take(3).map(problem).collect(), details };
            let bytes = diagnosis.encode();
            prop_assert!((0..bytes.len()).all(|end| Diagnosis::decode(bytes.slice(..end)).is_err()));
            prop_assert_eq!(Diagnosis::decode(bytes), Ok(diagnosis));
            let _ = Diagnosis::decode(garbage.into());
        }
    }
}
