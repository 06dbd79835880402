//! What follows from an HTTP login once its request is answered: a stream ends when the role loses the right
//! to it, and a client with an unknown name is told that it counts as `root`.

use std::io;
use std::sync::Weak;

use axum::body::{Body, HttpBody};
use axum::http::{HeaderValue, header};
use axum::response::Response;
use futures_util::StreamExt;
use isochrone_sql::session::Frontend;

/// The role that a request was allowed for.
pub(crate) struct HttpLogin {
    pub database: Weak<Frontend>,
    pub role: u32,
    /// The route needs `pg_monitor`, not a superuser.
    pub monitoring: bool,
    /// The name that the client gave.
    pub user: String,
    /// A role has that name.
    pub is_known: bool,
}

impl HttpLogin {
    pub fn guard(self, mut response: Response) -> Response {
        let HttpLogin { database, role, monitoring, user, is_known } = self;
        if !is_known {
            tracing::warn!(?user, "a trusted HTTP client with an unknown name is logged in as root");
            let warning = "299 - \"no role has this name; you are logged in as root\"";
            response.headers_mut().insert(header::WARNING, HeaderValue::from_static(warning));
        }
        if response.body().size_hint().exact().is_some() {
            return response;
        }
        let check = move |chunk: Result<_, axum::Error>| {
            let database = database.upgrade();
            async move {
                match database {
                    Some(database) if database.still_permits(role, monitoring).await => {
                        chunk.map_err(io::Error::other)
                    }
                    _ => Err(io::Error::other("the role may no longer read this stream")),
                }
            }
        };
        response.map(|body| Body::from_stream(body.into_data_stream().then(check)))
    }
}
