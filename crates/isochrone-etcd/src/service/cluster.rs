//! What clients ask about the cluster: its members, a node's status and health, and alarms.

use hyper::{Response, StatusCode, Uri};
use serde_json::json;

use super::{Context, Service};
use crate::error::{Code, Error, Result};
use crate::messages::*;
use crate::store::Summary;
use crate::wire::{Outbound, plain};

/// The release of etcd whose API is served. Kubernetes asks for the progress of watches from 3.5.13 on.
const VERSION: &str = "3.5.21";
/// With less room than a request may need, the store counts as full.
const ROOM_BYTES_MIN: u64 = 2 << 20;

impl Service {
    /// The paths of GET that tools ask for.
    pub(super) async fn probe(&self, uri: &Uri) -> Option<Response<Outbound>> {
        let has = |option| uri.query().is_some_and(|query| query.split('&').any(|each| each == option));
        let health = match uri.path() {
            "/version" => {
                return Some(plain(StatusCode::OK, &json!({"etcdserver": VERSION, "etcdcluster": "3.5.0"})));
            }
            // A node that has lost the others is not helped by a restart.
            "/livez" => Ok(()),
            "/readyz" => self.store.summary(true).await.map(drop),
            "/health" => self.store.summary(!has("serializable=true")).await.and_then(|summary| {
                if self.is_full(&summary) && !has("exclude=NOSPACE") { Err(Error::NO_SPACE) } else { Ok(()) }
            }),
            _ => return None,
        };
        Some(match health {
            Ok(()) => plain(StatusCode::OK, &json!({"health": "true", "reason": ""})),
            Err(error) => {
                plain(StatusCode::SERVICE_UNAVAILABLE, &json!({"health": "false", "reason": error.message}))
            }
        })
    }

    fn is_full(&self, summary: &Summary) -> bool {
        let quota = self.store.quota();
        summary.bytes + ROOM_BYTES_MIN.min(quota / 100) >= quota
    }
}

impl Context {
    /// A node's port takes plain text and TLS, so the URLs have the scheme that the client has chosen.
    pub(super) async fn members(&self, request: MemberListRequest) -> Result<MemberListResponse> {
        self.client.require_login().await?;
        let mut list = self.store().members(request).await?;
        let scheme = if self.client.is_encrypted() { "https://" } else { "http://" };
        list.members
            .iter_mut()
            .flat_map(|member| &mut member.client_urls)
            .for_each(|url| url.insert_str(0, scheme));
        Ok(list)
    }

    pub(super) async fn status(&self, Empty {}: Empty) -> Result<StatusResponse> {
        self.client.require_login().await?;
        let (summary, leader) = (self.store().summary(false).await?, self.store().leader());
        let errors = [
            leader.is_none().then_some(Error::NO_LEADER),
            self.service.is_full(&summary).then_some(Error::NO_SPACE),
        ];
        // Tools take a size of 0 for a failure.
        let bytes = summary.bytes.max(1) as i64;
        Ok(StatusResponse {
            version: VERSION.into(),
            db_size: bytes,
            db_size_in_use: bytes,
            db_size_quota: self.store().quota() as i64,
            leader: leader.map_or(0, |node| node.0.into()),
            raft_index: summary.entries,
            raft_applied_index: summary.entries,
            raft_term: summary.header.as_ref().map_or(0, |header| header.raft_term),
            errors: errors.into_iter().flatten().map(|error| error.to_string()).collect(),
            header: summary.header,
        })
    }

    /// An alarm is shown while its cause lasts, so there is none to raise or to disarm.
    pub(super) async fn alarms(&self, request: AlarmRequest) -> Result<AlarmResponse> {
        if request.action == AlarmRequest::ACTIVATE {
            return Err(Error::new(Code::UNIMPLEMENTED, "raising an alarm is not supported"));
        }
        let summary = self.store().summary(true).await?;
        let member_id = self.store().leader().map_or(0, |node| node.0.into());
        let alarm = (self.service.is_full(&summary) && request.action == 0)
            .then_some(AlarmMember { member_id, alarm: AlarmMember::NOSPACE });
        Ok(AlarmResponse { header: summary.header, alarms: Vec::from_iter(alarm) })
    }
}
