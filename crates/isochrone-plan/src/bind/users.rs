//! Calls that tell or change who the session is.

use isochrone_types::Error;

use super::Binder;

/// Whether a built-in function gives the name of the session's user (true) or of the current role (false).
pub(crate) fn names_session_user(function: &str) -> Option<bool> {
    match function {
        "session_user" => Some(true),
        "current_user" | "current_role" | "user" => Some(false),
        _ => None,
    }
}

impl Binder<'_> {
    /// Before a built-in function is bound. The name of a dropped role is an error (42704).
    pub(super) fn note_session_call(&mut self, function: &str) -> Result<(), Error> {
        self.calls.sets_config |= function == "set_config";
        match (names_session_user(function), self.catalog.session()) {
            (Some(of_session), Some(session)) => session.user_name(of_session).map(drop),
            _ => Ok(()),
        }
    }
}
