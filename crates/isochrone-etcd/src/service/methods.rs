//! The calls that are served, by their paths in gRPC and in the JSON gateway.

macro_rules! methods {
    ($($service:literal { $($method:ident $($json:literal)|+,)* })*) => {
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub(super) enum Method {
            $($($method,)*)*
        }

        impl Method {
            pub(super) fn name(self) -> &'static str {
                match self {
                    $($(Method::$method => stringify!($method),)*)*
                }
            }

            pub(super) fn of_grpc(path: &str) -> Option<Method> {
                match path {
                    $($(concat!("/", $service, "/", stringify!($method)) => Some(Method::$method),)*)*
                    _ => None,
                }
            }

            pub(super) fn of_json(path: &str) -> Option<Method> {
                match ["/v3/", "/v3beta/", "/v3alpha/"].iter().find_map(|prefix| path.strip_prefix(prefix))? {
                    $($($($json)|+ => Some(Method::$method),)*)*
                    _ => None,
                }
            }
        }
    };
}

impl Method {
    /// The others have small requests. They need no login, or one that is checked without a majority.
    pub(super) fn needs_grants(self) -> bool {
        !matches!(self, Method::Authenticate | Method::MemberList | Method::Status | Method::AuthStatus)
    }
}

methods! {
    "etcdserverpb.KV" {
        Range "kv/range",
        Put "kv/put",
        DeleteRange "kv/deleterange",
        Txn "kv/txn",
        Compact "kv/compaction",
    }
    "etcdserverpb.Watch" {
        Watch "watch",
    }
    "etcdserverpb.Lease" {
        LeaseGrant "lease/grant",
        LeaseRevoke "lease/revoke" | "kv/lease/revoke",
        LeaseKeepAlive "lease/keepalive",
        LeaseTimeToLive "lease/timetolive" | "kv/lease/timetolive",
        LeaseLeases "lease/leases" | "kv/lease/leases",
    }
    "etcdserverpb.Cluster" {
        MemberList "cluster/member/list",
    }
    "etcdserverpb.Maintenance" {
        Alarm "maintenance/alarm",
        Status "maintenance/status",
        Defragment "maintenance/defragment",
    }
    "etcdserverpb.Auth" {
        AuthEnable "auth/enable",
        AuthDisable "auth/disable",
        AuthStatus "auth/status",
        Authenticate "auth/authenticate",
        UserAdd "auth/user/add",
        UserGet "auth/user/get",
        UserList "auth/user/list",
        UserDelete "auth/user/delete",
        UserChangePassword "auth/user/changepw",
        UserGrantRole "auth/user/grant",
        UserRevokeRole "auth/user/revoke",
        RoleAdd "auth/role/add",
        RoleGet "auth/role/get",
        RoleList "auth/role/list",
        RoleDelete "auth/role/delete",
        RoleGrantPermission "auth/role/grant",
        RoleRevokePermission "auth/role/revoke",
    }
    "v3lockpb.Lock" {
        Lock "lock/lock",
        Unlock "lock/unlock",
    }
    "v3electionpb.Election" {
        Campaign "election/campaign",
        Proclaim "election/proclaim",
        Leader "election/leader",
        Observe "election/observe",
        Resign "election/resign",
    }
}
