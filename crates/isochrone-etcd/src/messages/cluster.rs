//! The messages of the services Cluster and Maintenance.

use super::messages;

const ALARM_ACTIONS: &[&str] = &["GET", "ACTIVATE", "DEACTIVATE"];
const ALARMS: &[&str] = &["NONE", "NOSPACE", "CORRUPT"];

messages! {
    Member {
        1 id: u64 as uint64 = "ID",
        2 name: String as string,
        4 client_urls: Vec<String> as string + repeated = "clientURLs",
    }
    MemberListRequest {
        1 linearizable: bool as bool,
    }
    MemberListResponse: Response {
        2 members: Vec<Member> as message + repeated,
    }
    AlarmRequest {
        1 action: i32 as int32 in ALARM_ACTIONS,
    }
    AlarmMember {
        1 member_id: u64 as uint64 = "memberID",
        2 alarm: i32 as int32 in ALARMS,
    }
    AlarmResponse: Response {
        2 alarms: Vec<AlarmMember> as message + repeated,
    }
    StatusResponse: Response {
        2 version: String as string,
        3 db_size: i64 as int64 = "dbSize",
        4 leader: u64 as uint64,
        5 raft_index: u64 as uint64 = "raftIndex",
        6 raft_term: u64 as uint64 = "raftTerm",
        7 raft_applied_index: u64 as uint64 = "raftAppliedIndex",
        8 errors: Vec<String> as string + repeated,
        9 db_size_in_use: i64 as int64 = "dbSizeInUse",
        12 db_size_quota: i64 as int64 = "dbSizeQuota",
    }
}

impl AlarmRequest {
    pub const ACTIVATE: i32 = 1;
}

impl AlarmMember {
    pub const NOSPACE: i32 = 1;
}
