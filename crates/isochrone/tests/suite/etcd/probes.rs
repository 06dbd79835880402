//! Single calls for the matrix of privileges in `security::ports`.

use std::net::SocketAddr;

use serde_json::{Value, json};

use super::{Client, encoded};

/// Whether the client at this address may make a call. The field `key` of the request is plain text. Any
/// other error than a refusal fails the test.
pub fn is_allowed(address: SocketAddr, path: &str, request: &str) -> bool {
    let mut request: Value = serde_json::from_str(request).unwrap();
    if let Some(key) = request.get_mut("key") {
        *key = encoded(key.as_str().unwrap()).into();
    }
    let request = if path == "watch" { json!({"create_request": request}) } else { request };
    let response = Client::of(address).stream(path, &request.to_string()).next();
    let is_allowed = response["error"].is_null() && response["canceled"].is_null();
    assert!(is_allowed || response.to_string().contains("permission denied"), "{path}: {response}");
    is_allowed
}
