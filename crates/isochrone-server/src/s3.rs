//! Backups in S3-compatible storage. `object_store` signs and repeats requests; they travel over hyper and the node's TLS.
//!
//! Only what the URL says is used: no environment, no instance metadata, no proxy, no redirect. No error quotes a credential.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::time::Duration;

use hyper::StatusCode;
use hyper::header::HOST;
use hyper_util::rt::TokioIo;
use isochrone_backup::Storage;
use isochrone_kv::BoxFuture;
use isochrone_net::tls::{self, Connector};
use isochrone_types::Error;
use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::path::Path;
use object_store::{BackoffConfig, ClientOptions, ObjectStoreExt, RetryConfig};
use tokio::net::TcpStream;
use tokio::time::timeout;
use url::Url;

const PARAMETERS: [&str; 6] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    "AWS_REGION",
    "AWS_ENDPOINT",
    "AWS_CA_BUNDLE",
];
/// Where Debian, Red Hat and Alpine keep the public authorities.
const SYSTEM_BUNDLES: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/cert.pem"];
const URL_BYTES_MAX: usize = 16 << 10;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// For one attempt at one file.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
/// For how long a request is repeated, and the longest pause between two attempts.
const RETRY_FOR: Duration = Duration::from_secs(150);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(10);
/// Attempts to reach an endpoint that has never answered: it is more likely mistyped than down.
const FIRST_ATTEMPTS_MAX: u32 = 6;

/// Whether the endpoint is known to exist.
#[derive(Debug, Default)]
struct Contact {
    has_answered: AtomicBool,
    failures: AtomicU32,
}

/// Sends each request to the endpoint, on a connection of its own: files are large and few.
#[derive(Clone, Debug)]
struct Transport {
    host: String,
    port: u16,
    /// The authorities, if it is https.
    bundle: Option<PathBuf>,
    bytes_max: usize,
    contact: Arc<Contact>,
}

/// The code in an answer that refuses. The rest may quote the request, with its token.
fn error_code(body: &[u8]) -> Option<String> {
    let code = str::from_utf8(body).ok()?.split_once("<Code>")?.1;
    Some(code.chars().take_while(char::is_ascii_alphanumeric).take(64).collect())
}

/// `object_store` sends the request again. That is safe: a file is only ever put whole.
fn repeatable(error: impl std::error::Error + Send + Sync + 'static) -> HttpError {
    HttpError::new(HttpErrorKind::Request, error)
}

impl Transport {
    async fn exchange(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect((self.host.as_str(), self.port)));
        let stream = stream.await.map_err(repeatable)?.map_err(repeatable)?;
        stream.set_nodelay(true).map_err(repeatable)?;
        let socket = match &self.bundle {
            None => tls::plain(stream),
            Some(bundle) => {
                let lasting = |e| HttpError::new(HttpErrorKind::Unknown, e);
                let connector = Connector::new(Some(bundle), true, None).map_err(lasting)?;
                let refused = |e: io::Error| {
                    if e.kind() == io::ErrorKind::InvalidData { lasting(e) } else { repeatable(e) }
                };
                connector.connect(&self.host, stream).await.map_err(refused)?.0
            }
        };
        let uri = std::mem::take(request.uri_mut()).into_parts();
        if let Some((authority, path)) = uri.authority.zip(uri.path_and_query) {
            request.headers_mut().entry(HOST).or_insert(authority.as_str().parse().map_err(repeatable)?);
            *request.uri_mut() = path.into();
        }
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(socket)).await.map_err(repeatable)?;
        let _driver = tokio::task::JoinSet::from_iter([connection]);
        let (mut head, body) = sender.send_request(request).await.map_err(repeatable)?.into_parts();
        let mut body =
            axum::body::to_bytes(axum::body::Body::new(body), self.bytes_max).await.map_err(repeatable)?;
        if !head.status.is_success() {
            body = error_code(&body).unwrap_or_default().into();
        }
        // S3 answers a stalled upload with 400, which `object_store` would not repeat.
        if head.status == StatusCode::BAD_REQUEST && body == "RequestTimeout" {
            head.status = StatusCode::REQUEST_TIMEOUT;
        }
        Ok(HttpResponse::from_parts(head, body.into()))
    }
}

#[async_trait::async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let Contact { has_answered, failures } = &*self.contact;
        match timeout(REQUEST_TIMEOUT, self.exchange(request)).await.map_err(repeatable).flatten() {
            Err(e)
                if !has_answered.load(Relaxed)
                    && failures.fetch_add(1, Relaxed) + 1 >= FIRST_ATTEMPTS_MAX =>
            {
                Err(HttpError::new(HttpErrorKind::Unknown, e))
            }
            answer => answer.inspect(|_| has_answered.store(true, Relaxed)),
        }
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

struct Bucket {
    store: AmazonS3,
    prefix: Path,
}

impl Storage for Bucket {
    fn get<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Vec<u8>>> {
        Box::pin(
            async move { Ok(self.store.get(&self.prefix.clone().join(name)).await?.bytes().await?.into()) },
        )
    }

    fn put<'a>(&'a self, name: &'a str, content: Vec<u8>) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            Ok(self.store.put(&self.prefix.clone().join(name), content.into()).await.map(drop)?)
        })
    }
}

/// See [`isochrone_backup::OpenBucket`].
pub(crate) fn open(location: &str, query: &str, bytes_max: usize) -> Result<Box<dyn Storage>, Error> {
    let invalid = |why: &str| Error::invalid_parameter(format!("invalid S3 URL: {why}"));
    let is_name = |text: &str| {
        text.starts_with(char::is_alphanumeric)
            && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._".contains(&b))
    };
    let place = location
        .strip_prefix("s3://")
        .ok_or_else(|| Error::unsupported("object storage other than s3://"))?;
    let (bucket, prefix) = place.split_once('/').unwrap_or((place, ""));
    let prefix = Path::from_url_path(prefix)
        .ok()
        .filter(|_| is_name(bucket) && location.len() + query.len() <= URL_BYTES_MAX);
    let prefix = prefix.ok_or_else(|| invalid("expected s3://bucket/path?name=value&.."))?;

    let mut given = BTreeMap::from_iter(crate::publisher::query_pairs(query));
    given.retain(|name, value| !value.is_empty() && (name.as_str(), value.as_str()) != ("AUTH", "specified"));
    let [key_id, secret, token, region, endpoint, bundle] = PARAMETERS.map(|name| given.remove(name));
    if !given.is_empty() {
        return Err(Error::unsupported(format!("an S3 parameter other than {}", PARAMETERS.join(", "))));
    }
    // Without them, the builder would ask the instance metadata service.
    let (key_id, secret) =
        key_id.zip(secret).ok_or_else(|| invalid("it needs AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"))?;
    let region = region.unwrap_or_else(|| "us-east-1".to_owned());
    if !is_name(&region)
        || !token.iter().chain([&key_id]).all(|text| text.bytes().all(|b| b.is_ascii_graphic()))
    {
        return Err(invalid("the key's id, the token or the region has a character that it cannot have"));
    }
    let endpoint = Url::parse(&endpoint.unwrap_or_else(|| format!("https://s3.{region}.amazonaws.com")))
        .ok()
        .filter(|url| {
            matches!(url.scheme(), "http" | "https")
                && url.domain().is_none_or(is_name)
                && url.as_str() == url.origin().ascii_serialization() + "/"
        });
    let endpoint =
        endpoint.ok_or_else(|| invalid("AWS_ENDPOINT is https://host[:port] or http://host[:port]"))?;

    let system = || {
        SYSTEM_BUNDLES
            .into_iter()
            .find(|path| std::path::Path::new(path).exists())
            .unwrap_or(SYSTEM_BUNDLES[0])
    };
    let transport = Transport {
        host: endpoint.host_str().unwrap_or_default().trim_matches(['[', ']']).to_owned(),
        port: endpoint.port_or_known_default().unwrap_or_default(),
        bundle: (endpoint.scheme() == "https").then(|| bundle.as_deref().unwrap_or_else(|| system()).into()),
        bytes_max,
        contact: Arc::default(),
    };
    let backoff = BackoffConfig { max_backoff: RETRY_PAUSE_MAX, base: 3.0, ..BackoffConfig::default() };
    let builder = AmazonS3Builder::new()
        .with_http_connector(transport)
        .with_retry(RetryConfig { backoff, max_retries: usize::MAX, retry_timeout: RETRY_FOR })
        // A bucket with Object Lock refuses an upload without one.
        .with_checksum_algorithm(Checksum::SHA256)
        .with_endpoint(endpoint)
        .with_region(region)
        .with_bucket_name(bucket)
        .with_access_key_id(key_id)
        .with_secret_access_key(secret);
    let store = token.into_iter().fold(builder, AmazonS3Builder::with_token).build();
    Ok(Box::new(Bucket { store: store.map_err(|e| invalid(&e.to_string()))?, prefix }))
}
