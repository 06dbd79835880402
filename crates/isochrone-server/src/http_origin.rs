//! Tells the requests of a trusted machine's own programs from those that a web page makes its browser send.
//!
//! A page can ask across origins, which shows in `Origin` and `Sec-Fetch-Site`. It can also point its own
//! name at this machine (DNS rebinding), which shows in `Host`.

use std::net::{Ipv4Addr, Ipv6Addr};

use axum::http::header;
use axum::http::request::Parts;

/// A well-formed `Host` header.
pub(crate) struct Host<'a> {
    /// With the port, if it has one.
    authority: &'a str,
    name: &'a str,
}

fn is_ipv6(name: &str) -> bool {
    name.strip_prefix('[').and_then(|n| n.strip_suffix(']')).is_some_and(|n| n.parse::<Ipv6Addr>().is_ok())
}

impl<'a> Host<'a> {
    /// `None` if the request has no such header.
    pub fn of(request: &'a Parts) -> Result<Option<Host<'a>>, &'static str> {
        let mut headers = request.headers.get_all(header::HOST).iter();
        let Some(first) = headers.next() else { return Ok(None) };
        if headers.next().is_some() {
            return Err("the request has several Host headers");
        }
        let host = first.to_str().ok().and_then(Host::parse).ok_or("the Host header is malformed")?;
        match request.uri.authority() {
            // A target in absolute form overrides the header.
            Some(target) => Host::parse(target.as_str()).map(Some).ok_or("the target's host is malformed"),
            None => Ok(Some(host)),
        }
    }

    fn parse(authority: &'a str) -> Option<Host<'a>> {
        let split = authority.rsplit_once(':').filter(|_| !authority.ends_with(']'));
        let (name, port) = split.unwrap_or((authority, ""));
        let is_name = name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._~".contains(&b));
        let is_port = port.is_empty() || !port.starts_with('+') && port.parse::<u16>().is_ok();
        ((is_name || is_ipv6(name)) && is_port).then_some(Host { authority, name })
    }

    /// Is it an address or `localhost`, which no name server can point elsewhere?
    pub fn is_fixed(&self) -> bool {
        self.is("localhost") || self.name.parse::<Ipv4Addr>().is_ok() || is_ipv6(self.name)
    }

    pub fn is(&self, name: &str) -> bool {
        self.name.eq_ignore_ascii_case(name)
    }
}

/// Does `Origin` say anything but the host and port that the request goes to?
pub(crate) fn has_foreign_origin(request: &Parts, host: Option<&Host<'_>>) -> bool {
    request.headers.get_all(header::ORIGIN).iter().any(|origin| {
        match (origin.to_str().ok().and_then(|o| o.split_once("://")), host) {
            (Some(("http" | "https", authority)), Some(host)) => {
                !authority.eq_ignore_ascii_case(host.authority)
            }
            _ => true,
        }
    })
}

/// Does the browser say that another site has caused the request? A link counts too.
pub(crate) fn is_cross_site(request: &Parts) -> bool {
    request.headers.get_all("sec-fetch-site").iter().any(|site| site != "none" && site != "same-origin")
}
