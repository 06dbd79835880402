//! The calls and versions that are served, how a request is read, and who answers it.

use bytes::{BufMut, Bytes, BytesMut};
use isochrone_kv::BoxFuture;
use kafka_protocol::messages::api_versions_response::{ApiVersion, FinalizedFeatureKey, SupportedFeatureKey};
use kafka_protocol::messages::{ApiKey, ApiVersionsResponse, RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion};

use crate::call::{Call, Fatal, text};
use crate::{
    acls, admin, configs, consumers, fetch, groups, inspection, look_ups, metadata, offsets, produce,
    reassignments, transactions,
};

const UNSUPPORTED_VERSION: i16 = 35;
/// Longest request that is not a `Produce`. The library reads those, and may need [`DECODED_TIMES`] as much.
pub(crate) const REQUEST_BYTES_MAX: usize = 1 << 20;
pub(crate) const DECODED_TIMES: usize = 64;

/// The beginning of a request.
#[derive(Clone)]
pub(crate) struct Head {
    pub key: ApiKey,
    pub version: i16,
    pub correlation: i32,
    pub client: kafka_protocol::protocol::StrBytes,
}

/// Declares the calls that need a login and take their turn: their versions, and the function that answers each.
macro_rules! calls {
    ($($key:ident $min:literal..=$max:literal $request:ident => $answer:path;)*) => {
        /// The calls that are served, each with its lowest and its highest version. `Produce` is advertised from 0,
        /// because older clients would not compress otherwise, and is refused below 3.
        pub const API_VERSIONS: &[(ApiKey, i16, i16)] = &[
            (ApiKey::Produce, 0, 13),
            (ApiKey::ApiVersions, 0, 4),
            (ApiKey::SaslHandshake, 0, 1),
            (ApiKey::SaslAuthenticate, 0, 2),
            $((ApiKey::$key, $min, $max),)*
        ];

        /// Reads the rest of a request. Nothing is done until the result is awaited, which gives a whole frame.
        pub(crate) fn answer(head: Head, body: Bytes, call: Call) -> Result<BoxFuture<'static, Result<Answer, Fatal>>, Fatal> {
            match head.key {
                $(ApiKey::$key => {
                    let (request, fields_bytes) = head.decode_counted(body)?;
                    call.charge(fields_bytes)?;
                    Ok(Box::pin(async move {
                        let response = $answer(&call, request).await?;
                        Ok(Answer { frame: head.frame(&response)?, _call: Some(call) })
                    }))
                })*
                key => Err(format!("{key:?} after the login")),
            }
        }

        /// Reads a request without its length as the port does, and does nothing with it.
        pub fn check_request(frame: Bytes) -> Result<(), String> {
            let (head, body) = Head::read(frame)?;
            match head.key {
                ApiKey::Produce => produce::decode(head.version, body).map(drop),
                $(ApiKey::$key => head.decode::<kafka_protocol::messages::$request>(body).map(drop),)*
                _ => Ok(()),
            }
        }
    };
}

calls! {
    Fetch 4..=18 FetchRequest => fetch::fetch;
    ListOffsets 1..=10 ListOffsetsRequest => look_ups::list_offsets;
    OffsetForLeaderEpoch 2..=4 OffsetForLeaderEpochRequest => look_ups::offset_for_epoch;
    Metadata 0..=13 MetadataRequest => metadata::metadata;
    DescribeCluster 0..=2 DescribeClusterRequest => metadata::describe_cluster;
    FindCoordinator 0..=6 FindCoordinatorRequest => metadata::find_coordinator;
    JoinGroup 0..=9 JoinGroupRequest => groups::join;
    SyncGroup 0..=5 SyncGroupRequest => groups::sync;
    Heartbeat 0..=4 HeartbeatRequest => groups::heartbeat;
    LeaveGroup 0..=5 LeaveGroupRequest => groups::leave;
    DescribeGroups 0..=6 DescribeGroupsRequest => groups::describe;
    ListGroups 0..=5 ListGroupsRequest => groups::list;
    DeleteGroups 0..=2 DeleteGroupsRequest => groups::delete;
    ConsumerGroupHeartbeat 0..=1 ConsumerGroupHeartbeatRequest => consumers::heartbeat;
    ConsumerGroupDescribe 0..=1 ConsumerGroupDescribeRequest => consumers::describe;
    OffsetCommit 2..=9 OffsetCommitRequest => offsets::commit;
    OffsetFetch 1..=9 OffsetFetchRequest => offsets::fetch;
    OffsetDelete 0..=0 OffsetDeleteRequest => offsets::delete;
    TxnOffsetCommit 0..=5 TxnOffsetCommitRequest => offsets::commit_in_transaction;
    InitProducerId 0..=5 InitProducerIdRequest => transactions::init_producer;
    AddPartitionsToTxn 0..=3 AddPartitionsToTxnRequest => transactions::add_partitions;
    AddOffsetsToTxn 0..=4 AddOffsetsToTxnRequest => transactions::add_group;
    EndTxn 0..=5 EndTxnRequest => transactions::end;
    ListTransactions 0..=1 ListTransactionsRequest => transactions::list;
    DescribeTransactions 0..=0 DescribeTransactionsRequest => transactions::describe;
    CreateTopics 2..=7 CreateTopicsRequest => admin::create_topics;
    DeleteTopics 1..=6 DeleteTopicsRequest => admin::delete_topics;
    CreatePartitions 0..=3 CreatePartitionsRequest => admin::create_partitions;
    DeleteRecords 0..=2 DeleteRecordsRequest => admin::delete_records;
    DescribeConfigs 1..=4 DescribeConfigsRequest => configs::describe;
    ListConfigResources 0..=1 ListConfigResourcesRequest => configs::list;
    AlterConfigs 0..=2 AlterConfigsRequest => configs::replace;
    IncrementalAlterConfigs 0..=1 IncrementalAlterConfigsRequest => configs::alter;
    DescribeAcls 1..=3 DescribeAclsRequest => acls::describe;
    CreateAcls 1..=3 CreateAclsRequest => acls::create;
    DeleteAcls 1..=3 DeleteAclsRequest => acls::delete;
    DescribeLogDirs 1..=4 DescribeLogDirsRequest => inspection::log_dirs;
    DescribeProducers 0..=0 DescribeProducersRequest => inspection::producers;
    ListPartitionReassignments 0..=0 ListPartitionReassignmentsRequest => reassignments::list;
    AlterPartitionReassignments 0..=1 AlterPartitionReassignmentsRequest => reassignments::alter;
    ElectLeaders 0..=2 ElectLeadersRequest => reassignments::elect;
}

/// A response with its length, and the call whose account holds it. It is empty if the client wants none.
pub(crate) struct Answer {
    pub frame: Bytes,
    pub _call: Option<Call>,
}

impl Head {
    /// Also gives what follows it. An `ApiVersions` of any version has a head, so that it can be refused.
    pub fn read(mut frame: Bytes) -> Result<(Head, Bytes), Fatal> {
        let Some(&[k0, k1, v0, v1, c0, c1, c2, c3]) = frame.first_chunk() else {
            return Err("a request is too short".into());
        };
        let (number, version) = (i16::from_be_bytes([k0, k1]), i16::from_be_bytes([v0, v1]));
        let served = API_VERSIONS.iter().find(|served| served.0 as i16 == number);
        let &(key, min, max) =
            served.ok_or_else(|| format!("the call with the key {number} is not supported"))?;
        let mut head = Head {
            key,
            version,
            correlation: i32::from_be_bytes([c0, c1, c2, c3]),
            client: Default::default(),
        };
        if key == ApiKey::ApiVersions {
            return Ok((head, Bytes::new()));
        } else if !(if key == ApiKey::Produce { 3 } else { min }..=max).contains(&version) {
            return Err(format!("version {version} of {key:?} is not supported"));
        }
        // A header has a short name and hardly any tagged fields, however large its request is.
        let mut start = frame.slice(..frame.len().min(64 << 10));
        let length = start.len();
        let header = RequestHeader::decode(&mut start, key.request_header_version(version));
        head.client = header
            .map_err(|error| format!("the header of {key:?} cannot be read: {error}"))?
            .client_id
            .unwrap_or_default();
        Ok((head, frame.split_off(length - start.len())))
    }

    pub fn decode<T: Decodable>(&self, body: Bytes) -> Result<T, Fatal> {
        self.decode_counted(body).map(|(request, _)| request)
    }

    /// Also gives what the request may take beyond [`DECODED_TIMES`] its length.
    fn decode_counted<T: Decodable>(&self, body: Bytes) -> Result<(T, usize), Fatal> {
        crate::decode::decode(body, self.version)
            .map_err(|error| format!("{:?} cannot be read: {error}", self.key))
    }

    pub fn frame<T: Encodable + HeaderVersion>(&self, response: &T) -> Result<Bytes, Fatal> {
        let (header, header_version) =
            (message!(ResponseHeader { correlation_id: self.correlation }), T::header_version(self.version));
        let encoded = header.compute_size(header_version).and_then(|header_bytes| {
            let length = header_bytes + response.compute_size(self.version)?;
            let mut frame = BytesMut::with_capacity(4 + length);
            frame.put_u32(length as u32);
            header.encode(&mut frame, header_version)?;
            response.encode(&mut frame, self.version).map(|()| frame.freeze())
        });
        encoded.map_err(|error| format!("the answer to {:?} cannot be written: {error}", self.key))
    }

    /// The answer to `ApiVersions`. A client of a newer version is told the list in version 0.
    pub fn api_versions(&self) -> Result<Bytes, Fatal> {
        let version = |&(key, min_version, max_version): &(ApiKey, i16, i16)| {
            message!(ApiVersion { api_key: key as i16, min_version, max_version })
        };
        let mut response =
            message!(ApiVersionsResponse { api_keys: API_VERSIONS.iter().map(version).collect() });
        if !(0..=4).contains(&self.version) {
            response.error_code = UNSUPPORTED_VERSION;
            return Head { version: 0, ..self.clone() }.frame(&response);
        }
        // Clients that find this raise their epoch with each transaction (KIP-890).
        let name = text("transaction.version");
        response.supported_features =
            vec![message!(SupportedFeatureKey { name: name.clone(), min_version: 1, max_version: 2 })];
        response.finalized_features =
            vec![message!(FinalizedFeatureKey { name, min_version_level: 2, max_version_level: 2 })];
        response.finalized_features_epoch = 1;
        self.frame(&response)
    }
}
