//! A server's URL, and the connection strings that other clients of that server need.
//!
//! No message quotes a URL or a part of one that could not be read, since that may be a password.

use std::sync::Arc;

use anyhow::{Context, Result, anyhow, bail, ensure};
use isochrone_net::sslmode::Tls;
use tokio_postgres::Config;
use tokio_postgres::config::Host;

use crate::text::joined;

const DEFAULT_PORT: u16 = 5432;

#[derive(Clone)]
pub struct Endpoint {
    /// "the source" or "the target", for messages.
    pub side: &'static str,
    pub config: Config,
    /// A host that begins with a slash is the directory of a socket.
    pub addresses: Vec<(String, u16)>,
    pub tls: Arc<Tls>,
}

impl Endpoint {
    /// Reads the value of a flag, which is a URL or a list of `name=value`.
    pub fn parse(side: &'static str, flag: &str, url: &str) -> Result<Endpoint> {
        let mut url = url.to_owned();
        let tls = Arc::new(Tls::of(&mut url).with_context(|| flag.to_owned())?);
        let config: Config =
            url.parse().map_err(|_| anyhow!("{flag}: expected postgresql://USER@HOST:PORT/DATABASE"))?;
        let name = |host: &Host| match host {
            Host::Tcp(name) => name.clone(),
            Host::Unix(directory) => directory.display().to_string(),
        };
        let hosts = Vec::from_iter(config.get_hosts().iter().map(name));
        ensure!(config.get_hostaddrs().is_empty(), "{flag}: write host in place of hostaddr");
        ensure!(!hosts.is_empty(), "{flag} names no host");
        ensure!(config.get_user().is_some(), "{flag} names no user");
        // An unescaped @ or / in a password moves the rest of it to where messages would show it.
        let is_misread = hosts.iter().any(|host| host.contains('@') && !host.starts_with('/'));
        ensure!(!is_misread, "{flag}: write an @ in the user or password as %40");
        let ports = match config.get_ports() {
            [] => vec![DEFAULT_PORT; hosts.len()],
            [port] => vec![*port; hosts.len()],
            ports if ports.len() == hosts.len() => ports.to_vec(),
            _ => bail!("{flag} needs one port, or one for each host"),
        };
        Ok(Endpoint { side, addresses: hosts.into_iter().zip(ports).collect(), config, tls })
    }

    /// The same server at the URL of a flag, if that was given. It inherits what it lacks.
    pub fn or_at(&self, flag: &str, url: Option<&str>) -> Result<Endpoint> {
        let Some(url) = url else { return Ok(self.clone()) };
        let mut other = Endpoint::parse(self.side, flag, url)?;
        let is_same_user = other.config.get_user() == self.config.get_user();
        if let (None, Some(password), true) =
            (other.config.get_password(), self.config.get_password(), is_same_user)
        {
            other.config.password(password);
        }
        let is_same_database = other.config.get_dbname().is_none_or(|name| name == self.database());
        ensure!(is_same_database, "{flag} must name the database \"{}\"", self.database());
        Ok(other.in_database(self.database()))
    }

    pub fn database(&self) -> &str {
        self.config.get_dbname().or(self.config.get_user()).unwrap_or_default()
    }

    pub fn in_database(&self, name: &str) -> Endpoint {
        let mut other = self.clone();
        other.config.dbname(name);
        other
    }

    pub fn password(&self) -> Option<String> {
        self.config.get_password().map(|bytes| String::from_utf8_lossy(bytes).into_owned())
    }

    /// A connection string without the password, which may be a process's argument.
    pub fn public_string(&self, application: &str) -> String {
        let pairs = [
            ("host", joined(self.addresses.iter().map(|address| &address.0), ",")),
            ("port", joined(self.addresses.iter().map(|address| address.1), ",")),
            ("user", self.config.get_user().unwrap_or_default().to_owned()),
            ("dbname", self.database().to_owned()),
            ("application_name", application.to_owned()),
        ];
        joined(pairs.iter().chain(self.tls.parameters()).map(|(name, value)| pair(name, value)), " ")
    }

    /// A connection string with the password, for a subscription.
    pub fn secret_string(&self, application: &str) -> String {
        let password = self.password().map(|password| pair("password", &password));
        joined([self.public_string(application)].into_iter().chain(password), " ")
    }
}

fn pair(name: &str, value: &str) -> String {
    format!("{name}='{}'", value.replace('\\', r"\\").replace('\'', r"\'"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(url: &str) -> Result<Endpoint> {
        Endpoint::parse("the source", "--from", url)
    }

    #[test]
    fn only_the_secret_string_has_the_password() {
        let endpoint = parse("postgresql://ann:it%27s%5C@a:1,b/my%20db?sslmode=disable").unwrap();
        let public =
            "host='a,b' port='1,5432' user='ann' dbname='my db' application_name='x' sslmode='disable'";
        assert_eq!(endpoint.public_string("x"), public);
        assert_eq!(endpoint.secret_string("x"), format!(r"{public} password='it\'s\\'"));
    }

    #[test]
    fn errors_do_not_quote_the_url() {
        for url in [
            "postgresql://ann:hush@a:port/db",
            "postgresql://ann:x@hush@a/db",
            "host=a user=ann password=very hush",
            "host=a user=ann password=very hush=1",
            "user=ann password=hush",
            "host=a,b,c port=1,2 user=ann password=hush",
        ] {
            let message = format!("{:#}", parse(url).err().expect(url));
            assert!(message.starts_with("--from") && !message.contains("hush"), "{message}");
        }
    }

    #[test]
    fn another_address_inherits_the_database_and_the_password_of_its_user() {
        let endpoint = parse("postgresql://ann:hush@a/shop").unwrap();
        let at = |url| endpoint.or_at("--publisher", Some(url));
        let same = at("postgresql://ann@b").unwrap();
        assert_eq!((same.database(), same.password().as_deref()), ("shop", Some("hush")));
        assert_eq!(at("postgresql://bob@b").unwrap().password(), None);
        assert!(at("postgresql://ann@b/other").is_err());
    }
}
