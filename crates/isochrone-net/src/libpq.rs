//! Certificates of PostgreSQL servers that libpq accepts, and the rules of the web do not.
//!
//! These are a trusted certificate that serves by itself, one of version 1 or of an authority that a trusted one
//! has signed, and a host that is named only as the common name. They are never accepted between nodes.

use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, UnixTime};

use crate::certs::{common_name_in, oid, sequence};

const ALTERNATIVE_NAMES: [u64; 4] = [2, 5, 29, 17];
const NAME_CONSTRAINTS: [u64; 4] = [2, 5, 29, 30];

/// These do not limit what a certificate is for: the ids of keys, alternative names and basic constraints.
const HARMLESS: [[u64; 4]; 4] = [[2, 5, 29, 14], [2, 5, 29, 35], ALTERNATIVE_NAMES, [2, 5, 29, 19]];

type Algorithms<'a> = &'a [&'static dyn SignatureVerificationAlgorithm];

/// The parts of a certificate, each in DER.
pub(crate) struct Certificate {
    /// What is signed, the algorithm, and the signature.
    signed: [Vec<u8>; 3],
    issuer: Vec<u8>,
    validity: Vec<u8>,
    subject: Vec<u8>,
    pub key: Vec<u8>,
    /// The ids of its extensions.
    extensions: Vec<Vec<u64>>,
}

/// A value without its tag and length.
fn content(der: &[u8]) -> Option<Vec<u8>> {
    yasna::parse_der(der, |r| r.read_tagged_der()).ok().map(|value| value.value().to_vec())
}

fn bits(der: &[u8]) -> Option<Vec<u8>> {
    content(der)?.strip_prefix(&[0]).map(<[u8]>::to_vec)
}

fn seconds(der: &[u8]) -> Option<i64> {
    let short = yasna::parse_der(der, |r| r.read_utctime()).map(|time| time.datetime().unix_timestamp());
    short
        .or_else(|_| {
            yasna::parse_der(der, |r| r.read_generalized_time()).map(|time| time.datetime().unix_timestamp())
        })
        .ok()
}

impl Certificate {
    pub fn parse(der: &[u8]) -> Option<Certificate> {
        let signed: [_; 3] = sequence(der)?.try_into().ok()?;
        let fields = sequence(&signed[0])?;
        let is_version_1 = !fields.first()?.starts_with(&[0xa0]);
        let ([_serial, _algorithm, issuer, validity, subject, key], rest) =
            fields[usize::from(!is_version_1)..].split_first_chunk()?;
        let extensions = match rest.iter().find(|field| field.starts_with(&[0xa3])) {
            Some(list) => sequence(&content(list)?)?
                .iter()
                .map(|one| oid(sequence(one)?.first()?))
                .collect::<Option<_>>()?,
            None => Vec::new(),
        };
        let [issuer, validity, subject, key] = [issuer, validity, subject, key].map(Vec::clone);
        Some(Certificate { signed, issuer, validity, subject, key, extensions })
    }

    fn has(&self, extension: [u64; 4]) -> bool {
        self.extensions.iter().any(|id| *id == extension)
    }

    /// Has its key made this signature, with one of these algorithms?
    pub fn has_signed(&self, algorithms: Algorithms, message: &[u8], signature: &[u8]) -> bool {
        let key = sequence(&self.key).and_then(|parts| content(parts.first()?).zip(bits(parts.get(1)?)));
        key.is_some_and(|(kind, key)| {
            algorithms.iter().any(|a| {
                *a.public_key_alg_id() == *kind && a.verify_signature(&key, message, signature).is_ok()
            })
        })
    }

    fn is_valid_at(&self, now: UnixTime) -> bool {
        let ends =
            sequence(&self.validity).and_then(|ends| seconds(ends.first()?).zip(seconds(ends.get(1)?)));
        ends.is_some_and(|(from, to)| (from..=to).contains(&now.as_secs().cast_signed()))
    }

    /// Is it one of the roots, or signed by one and without an extension that would need a check?
    pub fn is_trusted(&self, roots: &[CertificateDer<'_>], algorithms: Algorithms, now: UnixTime) -> bool {
        let [message, algorithm, signature] = &self.signed;
        let Some((algorithm, signature)) = content(algorithm).zip(bits(signature)) else { return false };
        let algorithms =
            Vec::from_iter(algorithms.iter().copied().filter(|a| *a.signature_alg_id() == *algorithm));
        let is_plain = self.extensions.iter().all(|id| HARMLESS.iter().any(|harmless| id == harmless));
        let vouches = |root: Certificate| {
            let may_sign = is_plain && root.subject == self.issuer && !root.has(NAME_CONSTRAINTS);
            root.signed == self.signed || may_sign && root.has_signed(&algorithms, message, &signature)
        };
        self.is_valid_at(now) && roots.iter().filter_map(|root| Certificate::parse(root)).any(vouches)
    }

    /// Does its common name stand for this host? Not beside other names, nor under an issuer that limits names.
    pub fn is_named<'a>(&self, host: &ServerName<'_>, mut issuers: impl Iterator<Item = &'a [u8]>) -> bool {
        let (host, Some(name)) = (host.to_str(), common_name_in(&self.subject)) else { return false };
        let domains = name.strip_prefix("*.").zip(host.split_once('.').map(|(_, domain)| domain));
        let (name, host) = domains.unwrap_or((&name, &host));
        name.eq_ignore_ascii_case(host)
            && !self.has(ALTERNATIVE_NAMES)
            && issuers
                .all(|issuer| Certificate::parse(issuer).is_some_and(|issuer| !issuer.has(NAME_CONSTRAINTS)))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio_rustls::rustls::pki_types::pem::PemObject;

    use super::*;

    /// Made by `openssl req -x509` and `openssl x509 -req`, and valid from 2027 to 2035. The first has signed the
    /// last. The second has the name of the first, and another key.
    fn samples() -> [CertificateDer<'static>; 3] {
        [
            include_str!("libpq/root.crt"),
            include_str!("libpq/impostor.crt"),
            include_str!("libpq/version1.crt"),
        ]
        .map(|pem| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap())
    }

    #[test]
    fn a_root_vouches_for_itself_and_what_it_has_signed_while_they_are_valid() {
        let trusted = |root: usize, year: u64| {
            let now = UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * 31_557_600));
            samples().map(|der| {
                Certificate::parse(&der).unwrap().is_trusted(
                    &samples()[root..=root],
                    crate::tls::algorithms().all,
                    now,
                )
            })
        };
        assert_eq!([trusted(0, 2030), trusted(1, 2030)], [[true, false, true], [false, true, false]]);
        assert_eq!([trusted(0, 2020), trusted(0, 2040)], [[false; 3]; 2]);
    }

    #[test]
    fn a_wildcard_stands_for_one_label() {
        let [root, _, server] = samples();
        let is_named = |host: &str| {
            Certificate::parse(&server).unwrap().is_named(&host.try_into().unwrap(), [&*root].into_iter())
        };
        assert_eq!(["a.DB.example", "db.example", "a.b.db.example"].map(is_named), [true, false, false]);
        assert!((0..server.len()).all(|end| Certificate::parse(&server[..end]).is_none()));
    }
}
