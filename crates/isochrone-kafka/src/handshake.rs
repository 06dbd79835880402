//! The requests with which a connection begins: `ApiVersions`, and those of SASL.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::{
    ApiKey, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use tokio::io::{AsyncBufRead, AsyncWrite};
use tokio::time::timeout;

use crate::api::Head;
use crate::call::{Fatal, text};
use crate::frame::{Frame, send};
use crate::login::{Peer, Sasl, Step};
use crate::service::Service;

/// How long a client may take for its login.
const LOGIN_WAIT_MAX: Duration = Duration::from_secs(10);

const UNSUPPORTED_SASL_MECHANISM: i16 = 33;
const SASL_AUTHENTICATION_FAILED: i16 = 58;

/// A role, and the name of the method by which it was proved.
pub(crate) type Login = (u32, &'static str);

pub(crate) async fn in_time<T>(login: impl Future<Output = Result<T, Fatal>>) -> Result<T, Fatal> {
    timeout(LOGIN_WAIT_MAX, login).await.map_err(|_| "the login took too long")?
}

impl Service {
    /// A client that needs no SASL may still use it, as another role. If it does not, this also gives its first
    /// request.
    pub(crate) async fn confirm_login(
        &self,
        peer: &Peer,
        implied: Login,
        reader: &mut (impl AsyncBufRead + Unpin),
        writer: &mut (impl AsyncWrite + Unpin),
    ) -> Result<Option<(Login, Option<Frame>)>, Fatal> {
        while let Some(frame) = self.read_frame(reader, true).await? {
            let (head, _) = Head::read(frame.0.clone())?;
            match head.key {
                ApiKey::ApiVersions => send(writer, &head.api_versions()?).await?,
                ApiKey::SaslHandshake => {
                    let proved = in_time(self.log_in(peer, reader, writer, Some(frame.0))).await?;
                    return Ok(proved.map(|proved| (proved, None)));
                }
                _ => return Ok(Some((implied, Some(frame)))),
            }
        }
        Ok(None)
    }

    /// Answers `ApiVersions` and SASL until a role is proved. `next`: a frame that was read already.
    pub(crate) async fn log_in(
        &self,
        peer: &Peer,
        reader: &mut (impl AsyncBufRead + Unpin),
        writer: &mut (impl AsyncWrite + Unpin),
        mut next: Option<Bytes>,
    ) -> Result<Option<Login>, Fatal> {
        // After a handshake of version 0, tokens come as bare frames.
        let (mut sasl, mut is_bare) = (None, false);
        loop {
            let frame = if next.is_some() {
                next.take()
            } else {
                self.read_frame(reader, false).await?.map(|(frame, _)| frame)
            };
            let Some(frame) = frame else { return Ok(None) };
            let request = match is_bare {
                true => (None, frame),
                false => Head::read(frame).map(|(head, body)| (Some(head), body))?,
            };
            let (head, token) = match request {
                (Some(head), _) if head.key == ApiKey::ApiVersions => {
                    send(writer, &head.api_versions()?).await?;
                    continue;
                }
                (Some(head), body) if head.key == ApiKey::SaslHandshake && sasl.is_none() => {
                    let mechanism = head.decode::<SaslHandshakeRequest>(body)?.mechanism;
                    let is_offered = peer.mechanisms().contains(&mechanism.as_str());
                    let mechanisms = peer.mechanisms().iter().copied().map(text).collect();
                    let error_code = if is_offered { 0 } else { UNSUPPORTED_SASL_MECHANISM };
                    send(writer, &head.frame(&message!(SaslHandshakeResponse { error_code, mechanisms }))?)
                        .await?;
                    if !is_offered {
                        return Err(
                            "the SASL mechanism is not SCRAM-SHA-256, SCRAM-SHA-512, or PLAIN within TLS"
                                .into(),
                        );
                    }
                    (sasl, is_bare) = (Some(Sasl::of(&mechanism)), head.version == 0);
                    continue;
                }
                (Some(head), body) if head.key == ApiKey::SaslAuthenticate => {
                    let token = head.decode::<SaslAuthenticateRequest>(body)?.auth_bytes;
                    (Some(head), token)
                }
                (Some(head), _) => return Err(format!("{:?} before a login with SASL", head.key)),
                bare => bare,
            };
            let mut stepped =
                peer.step(self, sasl.take().ok_or("a SASL token before the handshake")?, &token).await;
            if let Ok((Step::Proved(role, _), _)) = stepped {
                stepped = peer.check(self, &self.catalog().await?.0, role).and(stepped);
            }
            let frame = match (&stepped, head) {
                (Ok((_, token)), None) => [&(token.len() as u32).to_be_bytes()[..], token].concat().into(),
                (Ok((_, token)), Some(head)) => head.frame(&message!(SaslAuthenticateResponse {
                    auth_bytes: token.clone(),
                    error_message: None
                }))?,
                (Err(why), Some(head)) => head.frame(&message!(SaslAuthenticateResponse {
                    error_code: SASL_AUTHENTICATION_FAILED,
                    error_message: Some(text(why))
                }))?,
                (Err(_), None) => Bytes::new(),
            };
            send(writer, &frame).await?;
            match stepped?.0 {
                Step::Next(next) => sasl = Some(next),
                Step::Proved(role, method) => return Ok(Some((role, method))),
            }
        }
    }

    pub(crate) fn audit_login(&self, peer: &Peer, (role, method): Login) {
        let (root, client) = (self.db.catalog().current(), peer.address.to_string());
        let (user, tls) =
            (root.roles.name(role, None).unwrap_or_default(), if peer.tls.is_some() { "on" } else { "off" });
        let fields = [
            ("port", "kafka"),
            ("client", &client),
            ("user", user),
            ("database", &self.database),
            ("method", method),
            ("tls", tls),
        ];
        self.security.audit("login", &fields);
    }
}
