//! Sends one admin request to a node's cluster port. No other module of this crate knows the transport.

use std::time::Duration;

use isochrone_api::doctor::{Diagnose, Diagnosis};
use isochrone_api::flags::StoreFlag;
use isochrone_api::security::SecurityRequest;
use isochrone_api::{Request, Response};
use isochrone_base::Bytes;
use isochrone_net::{CallError, Hello, Security, Trust, call_once};

/// A node that has not answered after this long is said not to.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// Why there is no answer.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Error {
    /// Nobody answers there now; asking again is harmless, and may help.
    #[error("{0}")]
    Unreachable(String),
    /// A node answered, and asking again does not help.
    #[error("{0}")]
    Refused(String),
}

/// Asks the node at this cluster address.
pub async fn call(address: &str, request: &Request) -> Result<Response, Error> {
    ask(address, request.encode()).await
}

/// Asks it to store a flag as a cluster setting.
pub async fn store_flag(address: &str, request: &StoreFlag) -> Result<Response, Error> {
    ask(address, request.encode()).await
}

/// Asks it what is wrong.
pub async fn diagnose(address: &str, request: Diagnose) -> Result<Diagnosis, Error> {
    let answer = exchange(address, request.encode()).await.map_err(|error| match error {
        Error::Refused(why) if why.contains("kind of") => {
            Error::Refused(format!("its release has no doctor; ask a node of a newer one ({why})"))
        }
        error => error,
    })?;
    Diagnosis::decode(answer).map_err(|e| Error::Refused(format!("cannot read the answer: {e}")))
}

async fn ask(address: &str, payload: Bytes) -> Result<Response, Error> {
    Response::decode(exchange(address, payload).await?)
        .map_err(|e| Error::Refused(format!("cannot read the answer: {e}")))
}

/// Asks it about certificates.
pub async fn security(address: &str, request: &SecurityRequest) -> anyhow::Result<String> {
    let answer = exchange(address, request.encode()).await.map_err(|e| anyhow::anyhow!("{address}: {e}"))?;
    Ok(String::from_utf8(answer.into())?)
}

/// Over TLS, if `ISOCHRONE_CERTS` names a certificate directory.
async fn exchange(address: &str, payload: Bytes) -> Result<Bytes, Error> {
    // A tool is of no cluster and no node.
    let answer = match std::env::var_os("ISOCHRONE_CERTS") {
        None => call_once(address, Hello::default(), payload, ANSWER_MAX).await,
        Some(dir) => {
            let security = Security::new(Trust::Nobody, dir.into(), Vec::new(), None);
            security.reload().map_err(|e| Error::Refused(format!("ISOCHRONE_CERTS: {e}")))?;
            security.call_once(address, Hello::default(), payload, ANSWER_MAX).await
        }
    };
    match answer {
        Ok((_, answer)) => Ok(answer),
        Err(CallError::NotSent(why) | CallError::Lost(why)) => {
            let why = why.strip_prefix(address).and_then(|w| w.strip_prefix(": ")).unwrap_or(&why);
            Err(Error::Unreachable(why.to_string()))
        }
        Err(CallError::Refused(why)) => Err(Error::Refused(why)),
    }
}

/// The node said it cannot be done, or something that is no answer to the question.
pub(crate) fn unexpected(response: Response) -> anyhow::Error {
    match response {
        Response::Error { message } => anyhow::Error::msg(message),
        other => anyhow::anyhow!("the node answered something else than was asked: {other:?}"),
    }
}
