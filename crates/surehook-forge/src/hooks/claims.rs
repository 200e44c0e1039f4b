//! Reads the commits and addresses that a push webhook names, so that they can be checked before its body is passed on.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{Deserializer, Error as _, MapAccess, Visitor};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use url::Url;

use super::{FORM_PREFIX, json_of};

/// A larger body is not passed on.
const BODY_BYTES_MAX: usize = 4 * 1024 * 1024;
/// For one object. GitHub describes a repository with about 90.
const FIELDS_MAX: usize = 500;
const ADDRESS_BYTES_MAX: usize = 2048;
/// The fields of a repository by which receivers find it, on any forge.
const ADDRESS_FIELDS: [(&str, AddressKind); 12] = [
    ("full_name", AddressKind::Name),
    ("path_with_namespace", AddressKind::Name),
    ("html_url", AddressKind::Web),
    ("web_url", AddressKind::Web),
    ("svn_url", AddressKind::Web),
    ("clone_url", AddressKind::Clone),
    ("http_url", AddressKind::Clone),
    ("git_http_url", AddressKind::Clone),
    ("ssh_url", AddressKind::Ssh),
    ("git_ssh_url", AddressKind::Ssh),
    ("git_url", AddressKind::Other),
    ("url", AddressKind::Other),
];

/// The values in a body on which a CI server acts. It is stored, so names must not change.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct BodyClaims {
    /// The ids in `commits`, if the body has that list.
    pub listed_commits: Option<Vec<String>>,
    other_commits: Vec<String>,
    repository_ids: Vec<i64>,
    addresses: Vec<(AddressKind, String)>,
}

/// The values by which receivers are meant to know a repository.
#[derive(Clone, Copy)]
pub struct RepositoryAddresses<'a> {
    /// Its numeric id.
    pub forge_id: i64,
    /// With its owner.
    pub full_name: &'a str,
    /// Its home page.
    pub web_url: &'a str,
    /// For Git over HTTP.
    pub clone_url: &'a str,
    /// For Git over SSH.
    pub ssh_url: Option<&'a str>,
    /// Where surehook fetches it. Gitea's webhook has this address if the change was requested there.
    pub fetch_url: Option<&'a str>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum AddressKind {
    Name,
    Web,
    Clone,
    Ssh,
    /// Any of those URLs, or one that follows from the web URL.
    Other,
}

/// A JSON object that every parser reads alike. Go's ignores the case of a name, and parsers differ on a repeated one.
struct PlainObject<'a>(BTreeMap<String, &'a RawValue>);

impl BodyClaims {
    /// `None` if the body is too large, or if a receiver could read other values from it.
    pub fn read(body: &[u8]) -> Option<Self> {
        let has_other_form_fields = body.starts_with(FORM_PREFIX) && body.iter().any(|byte| b"&;".contains(byte));
        if body.len() > BODY_BYTES_MAX || has_other_form_fields {
            return None;
        }
        let claims = Self::parse(&json_of(body)).ok()?;
        let is_id = |id: &String| matches!(id.len(), 40 | 64) && id.bytes().all(|byte| byte.is_ascii_hexdigit());
        let is_storable = |text: &str| text.len() <= ADDRESS_BYTES_MAX && !text.contains(char::is_control);
        let is_valid = claims.commits().all(is_id) && claims.addresses.iter().all(|(_, text)| is_storable(text));
        is_valid.then_some(claims)
    }

    /// Every object id in the body.
    pub fn commits(&self) -> impl Iterator<Item = &String> {
        self.listed_commits.iter().flatten().chain(&self.other_commits)
    }

    /// The first id, name or address in the body that is not this repository's, as text for people.
    pub fn foreign_value(&self, repository: RepositoryAddresses<'_>) -> Option<String> {
        if let Some(id) = self.repository_ids.iter().find(|id| **id != repository.forge_id) {
            return Some(format!("the id {id}"));
        }
        let (_, address) = self.addresses.iter().find(|(kind, address)| !repository.has(*kind, address))?;
        Some(address.clone())
    }

    fn parse(json: &[u8]) -> serde_json::Result<Self> {
        let body: PlainObject<'_> = serde_json::from_slice(json)?;
        let mut claims = Self::default();
        if let Some(commits) = body.get::<Vec<&RawValue>>("commits")? {
            let mut ids = Vec::new();
            for commit in commits {
                let commit: PlainObject<'_> = serde_json::from_str(commit.get())?;
                ids.extend(commit.get::<String>("id")?);
            }
            claims.listed_commits = Some(ids);
        }
        if let Some(head) = body.get::<PlainObject<'_>>("head_commit")? {
            claims.other_commits.extend(head.get::<String>("id")?);
        }
        for name in ["before", "after", "sha", "checkout_sha"] {
            claims.other_commits.extend(body.get::<String>(name)?);
        }
        claims.repository_ids.extend(body.get::<i64>("project_id")?);
        for name in ["repository", "project"] {
            let Some(repository) = body.get::<PlainObject<'_>>(name)? else { continue };
            claims.repository_ids.extend(repository.get::<i64>("id")?);
            for (field, kind) in ADDRESS_FIELDS {
                if let Some(address) = repository.get::<String>(field)? {
                    claims.addresses.push((kind, address));
                }
            }
        }
        Ok(claims)
    }
}

impl RepositoryAddresses<'_> {
    fn has(self, kind: AddressKind, address: &str) -> bool {
        match kind {
            AddressKind::Name => address.eq_ignore_ascii_case(self.full_name),
            AddressKind::Web => {
                address == self.web_url || Some(address) == self.fetch_url.and_then(|url| url.strip_suffix(".git"))
            }
            AddressKind::Clone => address == self.clone_url || Some(address) == self.fetch_url,
            AddressKind::Ssh => address == self.ssh_url.unwrap_or_default(),
            AddressKind::Other => {
                [self.web_url, self.clone_url, self.ssh_url.unwrap_or_default(), ""].contains(&address)
                    || self.derived_urls().is_some_and(|urls| urls.iter().any(|url| url == address))
            }
        }
    }

    /// The repository in the forge's API, and under the Git protocol.
    fn derived_urls(self) -> Option<[String; 5]> {
        let (site, name) = self.web_url.split_at_checked(self.web_url.len().checked_sub(self.full_name.len())?)?;
        let url = Url::parse(site).ok()?;
        let host = url.host_str()?;
        Some([
            format!("{site}api/v1/repos/{name}"),
            format!("{site}api/v3/repos/{name}"),
            format!("https://api.{host}/repos/{name}"),
            format!("git://{host}/{name}.git"),
            format!("git://{}/{name}.git", url.authority()),
        ])
    }
}

impl<'a> PlainObject<'a> {
    /// `None` if the field is missing or null.
    fn get<T: Deserialize<'a>>(&self, name: &str) -> serde_json::Result<Option<T>> {
        self.0.get(name).copied().map_or(Ok(None), |value| serde_json::from_str(value.get()))
    }
}

impl<'de> Deserialize<'de> for PlainObject<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(BTreeMap::new()))
    }
}

impl<'de> Visitor<'de> for PlainObject<'de> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut fields: A) -> Result<Self, A::Error> {
        while let Some((name, value)) = fields.next_entry::<String, &RawValue>()? {
            let is_plain = name.bytes().all(|byte| byte.is_ascii() && !byte.is_ascii_uppercase());
            if !is_plain || self.0.insert(name, value).is_some() || self.0.len() > FIELDS_MAX {
                return Err(A::Error::custom("ambiguous or too many fields"));
            }
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const APP: RepositoryAddresses<'static> = RepositoryAddresses {
        forge_id: 7,
        full_name: "acme/app",
        web_url: "https://example.com/acme/app",
        clone_url: "https://example.com/acme/app.git",
        ssh_url: Some("git@example.com:acme/app.git"),
        fetch_url: Some("http://gitea:3000/acme/app.git"),
    };

    #[test]
    fn a_body_may_name_only_the_addresses_of_its_repository() {
        for (fields, is_accepted) in [
            (r#""id":7,"full_name":"Acme/App","clone_url":"https://example.com/acme/app.git""#, true),
            (r#""url":"https://example.com/api/v1/repos/acme/app""#, true),
            (r#""url":"https://api.example.com/repos/acme/app","git_url":"git://example.com/acme/app.git""#, true),
            (r#""url":"git@example.com:acme/app.git","homepage":"https://example.org""#, true),
            (r#""html_url":"http://gitea:3000/acme/app","clone_url":"http://gitea:3000/acme/app.git""#, true),
            (r#""clone_url":"http://gitea:3000/fork/app.git""#, false),
            (r#""id":8"#, false),
            (r#""full_name":"acme/other""#, false),
            (r#""clone_url":"https://example.com/fork/app.git""#, false),
            (r#""git_ssh_url":"git@example.org:acme/app.git""#, false),
            (r#""url":"https://example.com/acme/app/../../fork/app""#, false),
            (r#""Clone_URL":"https://example.org/app.git""#, false),
            (r#""html_url":"https://example.org","html_url":"https://example.com/acme/app""#, false),
            (r#""clone_url":["https://example.org/app.git"]"#, false),
        ] {
            for object in ["repository", "project"] {
                let claims = BodyClaims::read(format!(r#"{{"{object}":{{{fields}}}}}"#).as_bytes());
                assert_eq!(claims.is_some_and(|claims| claims.foreign_value(APP).is_none()), is_accepted, "{fields}");
            }
        }
    }

    #[test]
    fn every_commit_of_a_body_is_read() {
        let [a, b, c] = ["a", "b", "c"].map(|digit| digit.repeat(40));
        let body = format!(r#"{{"commits":[{{"id":"{a}"}}],"head_commit":{{"id":"{b}"}},"checkout_sha":"{c}"}}"#);
        assert_eq!(Vec::from_iter(BodyClaims::read(body.as_bytes()).unwrap().commits()), [&a, &b, &c]);
        for body in [r#"{"head_commit":{"id":"refs/pull/1/head"}}"#, r#"payload={"a":"&payload=1"}"#] {
            assert!(BodyClaims::read(body.as_bytes()).is_none(), "{body}");
        }
    }
}
