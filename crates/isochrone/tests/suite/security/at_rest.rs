//! Encryption at rest, on an ext4 image that is searched afterwards. Skips where it cannot be mounted.

use std::process::Command;

use super::{refused, run, sql};
use crate::common::Server;
use crate::common::skip::skip;

/// A directory with `image`, mounted at `disk`.
struct Image(tempfile::TempDir);

impl Image {
    fn sh(&self, script: &str) -> bool {
        Command::new("sh").args(["-c", script]).current_dir(self.0.path()).status().unwrap().success()
    }
}

impl Drop for Image {
    fn drop(&mut self) {
        self.sh("umount -ql disk");
    }
}

#[test]
fn a_disk_tells_nothing_without_its_key() {
    let image = Image(tempfile::tempdir().unwrap());
    if !image.sh("test -e /sys/fs/ext4/features/encryption && mkdir disk && truncate -s 400M image && mkfs.ext4 -qb 4096 image && mount -o loop image disk") {
        return skip("no ext4 with encryption can be mounted");
    }
    let must = |script: &str| assert!(image.sh(script), "{script}");
    must("for key in old new; do head -c 32 /dev/urandom | base64 >$key; done; echo pencil >short");
    let [data, plain, old, new, short] = &["disk/data", "disk/plain", "old", "new", "short"]
        .map(|name| image.0.path().join(name).display().to_string());
    let start = |dir: &str, key: &[&str]| Server::try_start_with(dir.as_ref(), key);
    let fails = |dir: &str, key: &[&str], why| refused(start(dir, key).map(|_| String::new()), why);
    let key = |words: &[&str], file: &str| {
        run(&[&["key"], words, &["--data", data, "--key-file", file]].concat(), None)
    };
    let fill = |server: &Server, word: &str| {
        let rows = format!(
            "create table t (k text primary key, {word} text unique); insert into t select '{word}' || n, n || '{word}' from generate_series(1, 500) n"
        );
        sql(server.sql, "user=root", &rows).unwrap();
    };

    fails(data, &["--key-file", old], "tune2fs -O encrypt");
    must("umount disk && tune2fs -O encrypt image >/dev/null && mount -o loop image disk");
    fails(data, &["--key-file", short], "random bytes");
    fails(data, &["--key-command", "exit 3"], "command has failed");
    let server = start(data, &["--key-file", old]).unwrap();
    fails(data, &["--key-file", old], "in use");
    refused(key(&["lock"], old), "in use");
    fill(&server, "hidden_word");
    let backup = |dir: &str, with: &str| {
        sql(server.sql, "user=root", &format!("backup into '{}' {with}", image.0.path().join(dir).display()))
    };
    refused(backup("disk/backup", ""), "the backup would not be");
    backup("disk/backup", "with encryption_passphrase = 'hidden_word'").unwrap();
    backup("elsewhere", "with unencrypted").unwrap();
    sql(server.sql, "user=root", "create table exported (n int)").unwrap();
    let export = format!("export table exported into '{}'", image.0.path().join("export").display());
    refused(sql(server.sql, "user=root", &export), "the export would not be");
    sql(server.sql, "user=root", &format!("{export} with unencrypted")).unwrap();
    refused(key(&["rotate", "--new-key-file", old], new), "key is wrong");
    refused(key(&["rotate", "--new-key-command", "head -c 32 /dev/urandom"], old), "second time");
    key(&["rotate", "--new-key-file", new], old).unwrap();
    server.kill();

    // E1, while the kernel still has the data key and when it has not.
    for _ in 0..2 {
        fails(data, &[], "is encrypted");
        fails(data, &["--key-file", old], "key is wrong");
        must("umount disk && mount -o loop image disk");
    }
    must("mv disk/data/isochrone.key* .");
    fails(data, &["--key-file", new], "missing or damaged");
    must("mv isochrone.key-copy disk/data && echo rot >disk/data/isochrone.key");
    let server = start(data, &["--key-command", &format!("printf %s $(cat {new})")]).unwrap();
    assert!(sql(server.sql, "user=root", "select count(*) from t").unwrap().contains("500"));
    assert!(server.terminate().success());
    must("cmp isochrone.key disk/data/isochrone.key && ! test -e disk/data/encrypted/store");
    key(&["unlock"], new).unwrap();
    must("grep -rq hidden_word disk/data/encrypted/store && ! test -e disk/data/encrypted/quarantine");
    run(&["wal", "dump", "--data", data], None).unwrap();
    key(&["lock"], new).unwrap();
    refused(run(&["wal", "dump", "--data", data], None), "key unlock");
    let holds = |words: &str| image.sh(&format!("sync -f disk && tr -d '\\0' <image | grep -aqF {words}"));
    assert!(!holds("-e hidden_word -e 'PRIVATE KEY'"));

    fill(&start(plain, &[]).unwrap(), "plain_word");
    fails(plain, &["--key-file", new], "only a new directory");
    assert!(holds("plain_word"));
}
