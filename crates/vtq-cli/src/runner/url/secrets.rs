//! Redacts the secrets of `--url` and its credentials from response texts.

use std::borrow::Cow;
use std::fmt;

use reqwest::Url;
use reqwest::header::{ACCEPT, CONTENT_TYPE, HeaderMap, HeaderValue};

use super::escapes::Unescaped;
use super::signature::SECRET_PREFIX;

/// Shorter strings are not redacted, because they would match inside ordinary words.
const SHORTEST: usize = 4;

/// A path segment of at least this length may be a key. Shorter segments are usually ordinary words.
const KEY: usize = 16;

/// The parts of a request that may be secret. Receivers often quote them, as in "Cannot POST /hook?key=...".
#[derive(Clone)]
pub(super) struct Secrets {
    all: Vec<Unescaped>,
    /// The credentials that are too long to occur in a result by chance.
    keys: Vec<Unescaped>,
}

// `Debug` is not derived, because it would print the secrets.
impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secrets")
    }
}

impl Secrets {
    /// Collects the secrets from a URL and from the `Authorization` header that is derived from it.
    pub(super) fn of(url: &Url, authorization: Option<&HeaderValue>) -> Self {
        let (path, query) = (url.path(), url.query().unwrap_or_default());
        let whole = format!("{path}?{query}");
        // A user name without a password is usually an API key.
        let password = url.password().unwrap_or(url.username());
        let mut pieces: Vec<String> = [&whole, path, query, password].map(str::to_owned).into();
        // A receiver may or may not read a `+` as a space.
        pieces.extend(url.query_pairs().map(|(_, value)| value.into_owned()));
        pieces.extend(query.split('&').filter_map(|pair| Some(pair.split_once('=')?.1.to_owned())));
        // Webhook URLs often have their key in a path segment.
        pieces.extend(
            url.path_segments().into_iter().flatten().filter(|part| part.len() >= KEY).map(str::to_owned),
        );
        let credentials = authorization.and_then(|value| value.to_str().ok()?.split_once(' '));
        pieces.extend(credentials.map(|(_, value)| value.to_owned()));
        Self { all: forms(pieces.iter().map(String::as_str), SHORTEST), keys: Vec::new() }
    }

    /// Adds the secrets for signatures, and the values of the fixed headers.
    pub(super) fn with<'a>(mut self, signing: impl Iterator<Item = &'a str>, headers: &'a HeaderMap) -> Self {
        let mut pieces: Vec<&str> = signing.map(|secret| secret.trim_start_matches(SECRET_PREFIX)).collect();
        let private = headers.iter().filter(|(name, _)| ![ACCEPT, CONTENT_TYPE].contains(name));
        for value in private.filter_map(|(_, value)| value.to_str().ok()) {
            pieces.push(value);
            // A receiver may quote only a part, such as the token of `Bearer TOKEN`, or one value of `a=1; b=2`.
            let parts = value.split([' ', ',', ';', '=', '"']);
            pieces.extend(parts.filter(|part| !["Basic", "Bearer"].contains(part)));
        }
        self.all.extend(forms(pieces.iter().copied(), SHORTEST));
        self.keys = forms(pieces.into_iter(), KEY);
        self
    }

    /// Redacts the secrets in a text, also where they are escaped.
    pub(super) fn hide(&self, text: &str) -> String {
        redact(&self.all, text)
    }

    /// Redacts only the long credentials, because a program depends on the rest of a result.
    pub(super) fn hide_in_result<'a>(&self, body: &'a [u8]) -> Cow<'a, [u8]> {
        match str::from_utf8(body) {
            Ok(text) if !self.keys.is_empty() => redact(&self.keys, text).into_bytes().into(),
            _ => body.into(),
        }
    }
}

fn forms<'a>(pieces: impl Iterator<Item = &'a str>, shortest: usize) -> Vec<Unescaped> {
    pieces.flat_map(Unescaped::layers).filter(|form| form.len() >= shortest).collect()
}

fn redact(secrets: &[Unescaped], text: &str) -> String {
    let mut found = Vec::new();
    for layer in Unescaped::layers(text) {
        found.extend(secrets.iter().flat_map(|secret| layer.find(secret)));
    }
    found.sort_by_key(|range| range.start);
    let (mut hidden, mut end) = (String::new(), 0);
    for range in found {
        // One secret may contain another.
        if range.start >= end {
            hidden.push_str(&text[end..text.floor_char_boundary(range.start)]);
            hidden.push('…');
        }
        end = end.max(text.ceil_char_boundary(range.end));
    }
    hidden + &text[end..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_secrets_are_hidden_however_they_are_quoted() {
        let url = Url::parse("https://user:p%40ss+word@host/services/T0KEN?key=S3CRET&x=1").unwrap();
        let secrets = Secrets::of(&url, Some(&HeaderValue::from_static("Basic dXNlcjpT")));

        for text in [
            "Cannot POST /services/T0KEN?key=S3CRET&x=1",
            "no route for /services/T0KEN",
            "bad key S3CRET",
            "p@ss+word is wrong",
            "p%40ss+word is wrong",
            "Authorization: Basic dXNlcjpT",
        ] {
            let hidden = secrets.hide(text);
            assert!(hidden.contains('…') && hidden.len() < text.len(), "{text}: {hidden}");
            for secret in ["T0KEN", "S3CRET", "ss+word", "dXNl"] {
                assert!(!hidden.contains(secret), "{text}: {hidden}");
            }
        }
        assert_eq!(secrets.hide("no such user on host"), "no such user on host");
    }

    #[test]
    fn url_secrets_are_hidden_however_they_are_escaped() {
        let url = Url::parse("https://host/in/T0KEN?v=1&sig=S3C%2FRET%3D+%C3%A4").unwrap();
        let secrets = Secrets::of(&url, None);

        for quoted in [
            "/in/T0KEN?v=1&amp;sig=S3C%2FRET%3D+%C3%A4",
            "&#x2F;in&#47;T0KEN&quest;v&equals;1&amp;amp;sig=S3C&sol;RET=+ä",
            r"\/in\/T0KEN?v=1\u0026sig=S3C%2fRET%3d+%c3%a4",
            r"\\\/in\\\/T0KEN",
            r"S3C\x2fRET= \u00e4",
            "%2Fin%2FT0KEN%3Fv%3D1%26sig%3DS3C%252FRET%253D%2B%25C3%25A4",
        ] {
            assert_eq!(secrets.hide(&format!("ä &lt;{quoted}&gt; 100%")), "ä &lt;…&gt; 100%", "{quoted}");
        }
    }

    #[test]
    fn a_name_without_a_password_is_a_key() {
        let url = Url::parse("https://us%2Ber@host/").unwrap();

        assert_eq!(Secrets::of(&url, None).hide("us+er or us%2Ber"), "… or …");
    }

    #[test]
    fn a_bare_address_hides_nothing() {
        let url = Url::parse("http://127.0.0.1:8080/").unwrap();

        assert_eq!(Secrets::of(&url, None).hide("GET / or /x"), "GET / or /x");
    }
}
