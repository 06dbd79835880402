//! Encrypted backups, in a mock of S3 on loopback.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::*;

type Objects = Arc<Mutex<BTreeMap<String, Vec<u8>>>>;

/// Answers the n-th request. Some fail, and a refusal quotes the request as S3's does.
async fn serve(socket: TcpStream, n: usize, objects: &Objects) -> std::io::Result<()> {
    let (mut socket, mut head) = (BufReader::new(socket), String::new());
    while socket.read_line(&mut head).await? > 2 {}
    let header = |name| head.lines().find_map(|line| line.strip_prefix(name)).unwrap_or("0");
    let (mut body, path) =
        (vec![0; header("content-length: ").parse().unwrap()], head.split(' ').nth(1).unwrap());
    socket.read_exact(&mut body).await?;
    assert_eq!(header("x-amz-content-sha256: "), isochrone_net::certs::sha256(&body));
    let tag = || {
        objects
            .lock()
            .unwrap()
            .get(path)
            .map(|object| format!("\"{}\"", isochrone_net::certs::sha256(object)))
    };
    let is_expected = tag().map_or(header("if-none-match: ") == "*", |tag| header("if-match: ") == tag);
    let (status, body) = match n % 11 {
        3 => return Ok(()),
        7 => (503, Vec::new()),
        _ if !head.contains("Credential=known/") => {
            (403, format!("<Code>InvalidAccessKeyId</Code>{head}").into())
        }
        5 => (400, b"<Code>RequestTimeout</Code>".to_vec()),
        // As a bucket with Object Lock answers.
        _ if head.starts_with("PUT") && !head.contains("x-amz-checksum-sha256: ") => (400, Vec::new()),
        // No manifest is written without a condition (BA1).
        _ if head.starts_with("PUT") && path.ends_with("manifest") && !is_expected => (412, Vec::new()),
        _ if head.starts_with("PUT") => {
            objects.lock().unwrap().insert(path.to_owned(), body);
            (200, Vec::new())
        }
        _ if head.starts_with("POST") => (501, Vec::new()),
        _ if head.starts_with("DELETE") => {
            objects.lock().unwrap().remove(path);
            (204, Vec::new())
        }
        _ => objects.lock().unwrap().get(path).map_or((404, Vec::new()), |object| (200, object.clone())),
    };
    let head = format!(
        "HTTP/1.1 {status} \r\netag: {}\r\ncontent-length: {}\r\n\r\n",
        tag().unwrap_or_default(),
        body.len()
    );
    socket.write_all(&[head.into_bytes(), body].concat()).await
}

async fn start_bucket() -> (SocketAddr, Objects) {
    let (listener, objects) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Objects::default());
    let (address, served) = (listener.local_addr().unwrap(), objects.clone());
    tokio::spawn(async move {
        for n in 0..usize::MAX {
            let _broken = serve(listener.accept().await.unwrap().0, n, &served).await;
        }
    });
    (address, objects)
}

#[tokio::test]
async fn retention_needs_no_bulk_deletion() {
    let ((address, objects), (_dir, _server, client)) = (start_bucket().await, start().await);
    let query = format!("AWS_ENDPOINT=http://{address}&AWS_ACCESS_KEY_ID=known&AWS_SECRET_ACCESS_KEY=s");
    let backup = format!("BACKUP INTO 's3://b/dir?{query}' WITH retention = '1 s'");
    run(&client, &format!("CREATE TABLE t AS SELECT 1 n\n{backup}")).await;
    let first = objects.lock().unwrap().keys().find(|name| name.ends_with(".data")).unwrap().clone();
    let expiry = async {
        while objects.lock().unwrap().contains_key(&first) {
            run(&client, &backup).await;
        }
    };
    tokio::time::timeout(PATIENCE, expiry).await.expect("the first backup is deleted");
}

#[tokio::test]
async fn an_encrypted_backup_goes_to_a_bucket_and_tells_no_secret() {
    let ((address, objects), (_dir, _server, client)) = (start_bucket().await, start().await);
    let place = format!(
        "'s3://b/dir?AWS_ENDPOINT=http://{address}&AWS_ACCESS_KEY_ID=known&AWS_SECRET_ACCESS_KEY=hush&AWS_SESSION_TOKEN=hush'"
    );
    let (with, plain) = ("WITH encryption_passphrase = 'hush'", place.replace("/dir", "/plain"));
    run(
        &client,
        &format!(
            "CREATE TABLE private AS SELECT 'private' v
        BACKUP INTO {plain}
        BACKUP INTO {place} {with}
        INSERT INTO private VALUES ('too')
        BACKUP INTO LATEST IN {place} {with}
        RESTORE TABLE private AS copy FROM LATEST IN {place} {with}"
        ),
    )
    .await;
    assert_eq!(answer(&client, "TABLE copy").await, "private\ntoo");
    let stored = objects.lock().unwrap().clone();
    let readable = |dir| {
        stored
            .iter()
            .any(|(name, bytes)| name.starts_with(dir) && String::from_utf8_lossy(bytes).contains("private"))
    };
    assert!(readable("/b/plain/") && !readable("/b/dir/"));

    let (restore, file) = (format!("RESTORE DATABASE d FROM {place}"), stored.keys().next().unwrap());
    objects.lock().unwrap().get_mut(file).unwrap()[0] ^= 1;
    for (sql, expected) in [
        (format!("{restore} {with}"), &*format!("\"s3:/{file}\" is damaged")),
        (format!("BACKUP INTO {place}"), "need an encryption_passphrase"),
        (format!("BACKUP INTO {plain} {with}"), "are not encrypted"),
        (format!("{restore} WITH encryption_passphrase = 'hush!'"), "another encryption_passphrase"),
        (format!("{restore} WITH encryption_passphrase = ''"), "not empty"),
        (format!("{restore} 'hush'"), "syntax error"),
        (restore.replace("/dir", "/none"), "\"s3://b/none/manifest\""),
        (restore.replace("known", "other"), "InvalidAccessKeyId"),
        (restore.replace("known", ""), "it needs AWS_ACCESS_KEY_ID"),
        (restore.replace("known", "%0A"), "a character"),
        (restore.replace("http://", "http://u:hush@"), "AWS_ENDPOINT is"),
        (restore.replace("s3://", "s3://u:hush@"), "expected s3://"),
        (restore.replace('?', "&"), "invalid S3 URL"),
        (restore.replace('?', "?AUTH=implicit&"), "an S3 parameter other than"),
        (restore.replace("s3:", "gs:"), "other than s3"),
    ] {
        let message = refusal(&client, &sql).await;
        assert!(message.contains(expected) && !message.contains("hush"), "{sql}: {message}");
    }
    let jobs = answer(&client, "TABLE isochrone.jobs").await;
    assert!(jobs.contains("into s3://b/dir|") && !jobs.contains("hush"), "{jobs}");
}

#[tokio::test]
#[ignore = "soak: the bucket fails for over a minute"]
async fn a_backup_outlasts_a_minute_of_errors() {
    const UNAVAILABLE: usize = 7;
    let (listener, objects) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Objects::default());
    let (address, served) = (listener.local_addr().unwrap(), objects.clone());
    tokio::spawn(async move {
        let mut outage = None;
        loop {
            let socket = listener.accept().await.unwrap().0;
            // It begins when the job has written a file, after the manifest.
            let begin = || tokio::spawn(tokio::time::sleep(Duration::from_secs(65)));
            let is_down = served.lock().unwrap().len() > 1 && !outage.get_or_insert_with(begin).is_finished();
            let _broken = serve(socket, if is_down { UNAVAILABLE } else { 0 }, &served).await;
        }
    });
    let (_dir, _server, client) = start().await;
    let place =
        format!("'s3://b/d?AWS_ENDPOINT=http://{address}&AWS_ACCESS_KEY_ID=known&AWS_SECRET_ACCESS_KEY=s'");
    run(
        &client,
        &format!("CREATE TABLE t AS SELECT 7\nBACKUP INTO {place}\nRESTORE TABLE t AS u FROM {place}"),
    )
    .await;
    assert_eq!(answer(&client, "TABLE u").await, "7");
}

#[tokio::test]
async fn an_export_goes_to_a_bucket_and_tells_no_secret() {
    let ((address, objects), (_dir, _server, client)) = (start_bucket().await, start().await);
    run(&client, "CREATE TABLE \"t é\" AS SELECT 7 AS n; CREATE TABLE back (n int)").await;
    let query = format!("AWS_ENDPOINT=http://{address}&AWS_SECRET_ACCESS_KEY=SECRET&AWS_ACCESS_KEY_ID");
    let export = |key| format!("EXPORT TABLE \"t é\" INTO 's3://b/dir?{query}={key}'");
    let message = refusal(&client, &export("unknown")).await;
    assert!(message.contains("InvalidAccessKeyId") && !message.contains("SECRET"), "{message}");
    run(&client, &export("known")).await;
    assert_eq!(answer(&client, &export("known")).await, "58P02");
    let description = "SELECT description FROM isochrone.jobs WHERE kind = 'export'";
    assert_eq!(answer(&client, description).await, "public.t é into s3://b/dir");
    let mut objects = objects.lock().unwrap().clone();
    let folder = "/b/dir/public.t%4020%C3%A9";
    let file = objects.remove(&format!("{folder}/part-00000-00000.parquet"));
    assert_eq!(
        Vec::from_iter(objects.into_keys()),
        ["/b/dir/_export", "/b/dir/_manifest.json", &format!("{folder}/_SUCCESS")]
    );
    assert_eq!(export::load(&client, "back", file.unwrap()).await, 1);
}
