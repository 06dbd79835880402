//! What an output plugin does.

use isochrone_log::lsn::Lsn;
use isochrone_types::Error;

use crate::journals::{Action, Transaction};

/// Names and values.
pub type Options = Vec<(String, String)>;

/// Makes messages of a slot's records.
pub(crate) trait Plugin: Send + Sync {
    /// Does it leave out transactions that have an origin?
    fn is_only_local(&self) -> bool;
    fn begin(&self, transaction: &Transaction) -> Vec<Vec<u8>>;
    /// Appends nothing if the action is not published. Descriptions come before the action's own message.
    fn action(&mut self, lsn: Lsn, action: &Action, out: &mut Vec<Vec<u8>>) -> Result<(), Error>;
    fn commit(&self, transaction: &Transaction) -> Vec<u8>;
}

/// The value of the option `origin`, of pgoutput and of a subscription.
pub fn is_only_local(origin: &str) -> Result<bool, Error> {
    match &*origin.to_ascii_lowercase() {
        "none" => Ok(true),
        "any" => Ok(false),
        _ => Err(Error::invalid_parameter(format!("unrecognized origin value: \"{origin}\""))),
    }
}

pub(crate) fn check_name(plugin: &str) -> Result<(), Error> {
    match plugin {
        "pgoutput" | "test_decoding" => Ok(()),
        _ => Err(Error::unsupported(format!("the output plugin \"{plugin}\""))),
    }
}
