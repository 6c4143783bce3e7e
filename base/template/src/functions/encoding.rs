//! Base64 and hash functions.

use base64::Engine;
use base64::engine::DecodePaddingMode;
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig, STANDARD, URL_SAFE};
use md5::Md5;
use sha1::Sha1;
use sha2::digest::Output;
use sha2::{Digest, Sha256, Sha512};

use super::{FunctionList, exactly, text};
use crate::context::RenderContext;
use crate::value::{EvalError, Value};

/// Accepts input with and without padding.
const LENIENT: GeneralPurposeConfig =
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);
const ANY_STANDARD: GeneralPurpose = GeneralPurpose::new(&base64::alphabet::STANDARD, LENIENT);
const ANY_URL: GeneralPurpose = GeneralPurpose::new(&base64::alphabet::URL_SAFE, LENIENT);

pub(super) const CONSUL_TEMPLATE: FunctionList = &[
    ("base64Encode", |ctx, args| encode(ctx, args, &STANDARD)),
    ("base64URLEncode", |ctx, args| encode(ctx, args, &URL_SAFE)),
    ("base64Decode", |_, args| decode(args, &ANY_STANDARD)),
    ("base64URLDecode", |_, args| decode(args, &ANY_URL)),
    ("md5sum", |_, args| digest::<Md5>(args)),
    ("sha256Hex", |_, args| digest::<Sha256>(args)),
    ("hmacSHA256Hex", |_, args| {
        let [message, secret] = exactly(args)?;
        Ok(Value::text(hex::encode(hmac(bytes(secret)?, bytes(message)?))))
    }),
];

pub(super) const SPRIG: FunctionList = &[
    ("b64enc", |ctx, args| encode(ctx, args, &STANDARD)),
    ("b64dec", |_, args| decode(args, &ANY_STANDARD)),
    ("sha1sum", |_, args| digest::<Sha1>(args)),
    ("sha256sum", |_, args| digest::<Sha256>(args)),
    ("sha512sum", |_, args| digest::<Sha512>(args)),
];

/// The data of a string or bytes argument.
fn bytes(value: &Value) -> Result<&[u8], EvalError> {
    if let Value::Bytes(bytes) = value { Ok(bytes) } else { text(value).map(str::as_bytes) }
}

fn encode(ctx: &mut RenderContext, args: &[Value], engine: &GeneralPurpose) -> Result<Value, EvalError> {
    let [value] = exactly(args)?;
    let plain = bytes(value)?;
    ctx.check_text_size(plain.len())?;
    Ok(Value::text(engine.encode(plain)))
}

fn decode(args: &[Value], engine: &GeneralPurpose) -> Result<Value, EvalError> {
    let [value] = exactly(args)?;
    let decoded = engine.decode(text(value)?.replace(['\n', '\r'], ""));
    decoded
        .map(Value::bytes)
        .map_err(|error| EvalError(format!("invalid Base64: {}", error.to_string().to_lowercase())))
}

fn digest<D: Digest>(args: &[Value]) -> Result<Value, EvalError> {
    let [value] = exactly(args)?;
    Ok(Value::text(hex::encode(D::digest(bytes(value)?))))
}

/// HMAC-SHA256 (RFC 2104).
fn hmac(secret: &[u8], message: &[u8]) -> Output<Sha256> {
    const BLOCK: usize = 64;
    let mut padded = if secret.len() > BLOCK { Sha256::digest(secret).to_vec() } else { secret.to_vec() };
    padded.resize(BLOCK, 0);
    let with = |pad: u8| padded.iter().map(|byte| byte ^ pad).collect::<Vec<u8>>();
    let inner = Sha256::new().chain_update(with(0x36)).chain_update(message).finalize();
    Sha256::new().chain_update(with(0x5c)).chain_update(inner).finalize()
}
