//! The messages of the service Auth.

use isochrone_base::Bytes;

use super::messages;

const PERMISSION_TYPES: &[&str] = &["READ", "WRITE", "READWRITE"];

messages! {
    Permission {
        1 perm_type: i32 as int32 in PERMISSION_TYPES = "permType",
        2 key: Bytes as bytes,
        3 range_end: Bytes as bytes,
    }
    /// Also the request to change a password.
    AuthenticateRequest {
        1 name: String as string,
        2 password: String as string,
    }
    AuthenticateResponse: Response {
        2 token: String as string,
    }
    AuthStatusResponse: Response {
        2 enabled: bool as bool,
    }
    UserAddOptions {
        1 no_password: bool as bool,
    }
    UserAddRequest {
        1 name: String as string,
        2 password: String as string,
        3 options: Option<UserAddOptions> as message,
        4 hashed_password: String as string = "hashedPassword",
    }
    /// To get or delete a user, and to add a role.
    NameRequest {
        1 name: String as string,
    }
    /// To get or delete a role.
    RoleRequest {
        1 role: String as string,
    }
    UserGrantRoleRequest {
        1 user: String as string,
        2 role: String as string,
    }
    UserRevokeRoleRequest {
        1 name: String as string,
        2 role: String as string,
    }
    RoleGrantPermissionRequest {
        1 name: String as string,
        2 perm: Option<Permission> as message,
    }
    RoleRevokePermissionRequest {
        1 role: String as string,
        2 key: Bytes as bytes,
        3 range_end: Bytes as bytes,
    }
    /// The roles of a user, or all roles.
    RolesResponse: Response {
        2 roles: Vec<String> as string + repeated,
    }
    UsersResponse: Response {
        2 users: Vec<String> as string + repeated,
    }
    RoleGetResponse: Response {
        2 perm: Vec<Permission> as message + repeated,
    }
}

impl Permission {
    pub const READ: i32 = 0;
    pub const WRITE: i32 = 1;
    pub const READWRITE: i32 = 2;
}
