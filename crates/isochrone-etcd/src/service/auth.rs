//! The service Auth: its messages are turned into the calls of a [`super::Client`].

use hyper::Response;

use super::{AuthAnswer, AuthCall, Context, Method};
use crate::error::{Code, Error, Result};
use crate::messages::*;
use crate::wire::{Inbound, Outbound};

impl Context {
    pub(super) async fn authenticate(&self, login: AuthenticateRequest) -> Result<AuthenticateResponse> {
        let token = self.client.authenticate(login).await?;
        self.headed(AuthenticateResponse { header: None, token }).await
    }

    fn auth_call(method: Method, input: &mut Inbound) -> Result<AuthCall> {
        Ok(match method {
            Method::UserAdd => {
                let UserAddRequest { name, password, options, hashed_password } = input.only()?;
                if !hashed_password.is_empty() {
                    return Err(Error::new(Code::UNIMPLEMENTED, "hashed passwords are not supported"));
                }
                let has_password = !options.is_some_and(|options| options.no_password);
                AuthCall::UserAdd { user: name, password: has_password.then_some(password) }
            }
            Method::UserGet => AuthCall::UserGet(input.only::<NameRequest>()?.name),
            Method::UserDelete => AuthCall::UserDelete(input.only::<NameRequest>()?.name),
            Method::UserChangePassword => {
                let AuthenticateRequest { name, password } = input.only()?;
                AuthCall::UserChangePassword { user: name, password }
            }
            Method::UserGrantRole => {
                let UserGrantRoleRequest { user, role } = input.only()?;
                AuthCall::UserGrantRole { user, role }
            }
            Method::UserRevokeRole => {
                let UserRevokeRoleRequest { name, role } = input.only()?;
                AuthCall::UserRevokeRole { user: name, role }
            }
            Method::RoleAdd => AuthCall::RoleAdd(input.only::<NameRequest>()?.name),
            Method::RoleGet => AuthCall::RoleGet(input.only::<RoleRequest>()?.role),
            Method::RoleDelete => AuthCall::RoleDelete(input.only::<RoleRequest>()?.role),
            Method::RoleGrantPermission => {
                let RoleGrantPermissionRequest { name, perm } = input.only()?;
                AuthCall::RoleGrantPermission(name, perm.ok_or(Error::PERMISSION_NOT_GIVEN)?)
            }
            Method::RoleRevokePermission => {
                let RoleRevokePermissionRequest { role, key, range_end } = input.only()?;
                AuthCall::RoleRevokePermission(role, Permission { perm_type: 0, key, range_end })
            }
            _ => match (input.only::<Empty>()?, method).1 {
                Method::AuthEnable | Method::AuthDisable => AuthCall::Enable(method == Method::AuthEnable),
                Method::UserList => AuthCall::UserList,
                Method::RoleList => AuthCall::RoleList,
                _ => AuthCall::Status,
            },
        })
    }

    pub(super) async fn auth(&self, method: Method, input: &mut Inbound) -> Result<Response<Outbound>> {
        let call = Context::auth_call(method, input)?;
        let header = self.headed(Done::default()).await?.header;
        let AuthAnswer { is_enabled, names, permissions } = self.client.administer(call).await?;
        match method {
            Method::AuthStatus => self.respond(AuthStatusResponse { header, enabled: is_enabled }),
            Method::UserGet | Method::RoleList => self.respond(RolesResponse { header, roles: names }),
            Method::UserList => self.respond(UsersResponse { header, users: names }),
            Method::RoleGet => self.respond(RoleGetResponse { header, perm: permissions }),
            _ => self.respond(Done { header }),
        }
    }
}
