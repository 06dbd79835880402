//! A request for a page that runs SQL. It does so as the role that has logged in, and so shows what SQL would
//! show that role.

use axum::http::StatusCode;
use isochrone_types::Error;

use super::html::escape;
use super::view::View;
use crate::monitor::Monitor;
use crate::server::DATABASE;

/// The role that has logged in for a request.
#[derive(Clone)]
pub(crate) struct Viewer {
    pub user: String,
    pub role: u32,
}

pub(super) struct Visit<'a> {
    pub monitor: &'a Monitor,
    pub viewer: Viewer,
    pub view: View,
}

impl Visit<'_> {
    pub fn database(&self) -> String {
        self.view.get("database").unwrap_or(DATABASE).to_owned()
    }

    pub async fn rows(&self, sql: &str) -> Result<Vec<Vec<String>>, Error> {
        let frontend = self.monitor.database().ok_or_else(|| self.monitor.readiness.refusal())?;
        let mut session = frontend.connect(&self.viewer.user, &self.database()).await?;
        session.check_login(self.viewer.role)?;
        crate::own_sql::run(session, sql).await
    }

    /// The status and the content of the page, given its tables.
    pub fn frame(&self, tables: Result<String, Error>) -> (StatusCode, String) {
        let form = format!(
            "<form>As {}, in the database <input name='database' value='{}'> <button>Show</button></form>",
            escape(&self.viewer.user),
            escape(&self.database())
        );
        let error = match tables {
            Ok(tables) => return (StatusCode::OK, form + &tables),
            Err(error) => error,
        };
        let (status, more) = match error.sqlstate.code() {
            "42501" => (StatusCode::FORBIDDEN, ""),
            "3D000" | "72000" => (StatusCode::NOT_FOUND, ""),
            "22023" => (StatusCode::BAD_REQUEST, ""),
            _ => (StatusCode::SERVICE_UNAVAILABLE, "The <a href='./'>overview</a> works without a majority."),
        };
        (
            status,
            format!("{form}<section class='critical'><h2>{}</h2>{more}</section>", escape(&error.message)),
        )
    }
}
