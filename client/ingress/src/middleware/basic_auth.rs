//! `basicauth`: only clients with a user's name and password get an answer.

use std::collections::BTreeMap;

use ::http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use ::http::{HeaderMap, HeaderValue, StatusCode};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;

use super::passwords::Passwords;
use crate::response::{Reply, refusal};

/// The name of the user, if the password is right. `users` has the hash of each user's password.
pub(super) async fn authenticate(
    passwords: &Passwords,
    headers: &HeaderMap,
    users: &BTreeMap<String, String>,
) -> Option<HeaderValue> {
    let given = headers.get(AUTHORIZATION)?.to_str().ok()?;
    let (scheme, encoded) = given.split_once(' ')?;
    let decoded = BASE64_STANDARD.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let decoded = String::from_utf8(decoded).ok()?;
    let (user, password) = decoded.split_once(':')?;
    let hash = users.get(user)?;
    if passwords.is_right(password.to_owned(), hash).await { HeaderValue::from_str(user).ok() } else { None }
}

/// The status 401, which makes a browser ask for the password.
pub(super) fn challenge(realm: &str) -> Box<Reply> {
    let mut reply = refusal(StatusCode::UNAUTHORIZED);
    if let Ok(value) = HeaderValue::from_str(&format!("Basic realm=\"{realm}\"")) {
        reply.headers_mut().insert(WWW_AUTHENTICATE, value);
    }
    reply
}
