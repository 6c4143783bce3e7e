//! HCL in requests. Its syntax tree takes up to a thousand times the memory of its text, and parsing it can take seconds.

use std::sync::Arc;

use orch_api::job::JobParseRequest;
use orch_model::Job;

use super::Shared;
use crate::agent::ParseFailure;
use crate::error::Error;
use crate::limits;

/// Fails if `texts` together are too large to parse.
///
/// Words and marks in strings and comments count too: only the parser knows where those end.
pub(crate) fn check_size(texts: &[&str]) -> Result<(), Error> {
    let is_letter = |byte: &u8| byte.is_ascii_alphanumeric() || !byte.is_ascii() || *byte == b'_';
    let pieces = texts.iter().flat_map(|text| text.as_bytes().chunk_by(|one, next| is_letter(one) && is_letter(next)));
    if pieces.filter(|piece| !matches!(piece, [b' ' | b'\t'])).nth(limits::HCL_TOKENS).is_some() {
        return Err(Error::invalid(format!(
            "the HCL has more than {} words, punctuation marks and lines, the limit in requests",
            limits::HCL_TOKENS
        )));
    }
    Ok(())
}

pub(crate) async fn parse_job(shared: &Shared, request: JobParseRequest) -> Result<Job, Error> {
    let parsed = try_to_parse_job(shared, request).await?;
    parsed.map_err(|failure| Error::invalid(format!("Failed to parse job: {}", failure.message)))
}

/// Parses a job on a thread of its own, so that other requests do not wait for it.
pub(crate) async fn try_to_parse_job(
    shared: &Shared,
    request: JobParseRequest,
) -> Result<Result<Job, ParseFailure>, Error> {
    let texts = [&request.job_hcl, &request.variables].into_iter().chain(request.variable_flags.values());
    check_size(&texts.map(String::as_str).collect::<Vec<_>>())?;
    let permit =
        Arc::clone(&shared.parsers).acquire_owned().await.map_err(|error| Error::internal(error.to_string()))?;
    let parse = Arc::clone(&shared.agent.parse_job);
    let parsed = tokio::task::spawn_blocking(move || {
        // The thread goes on if the client leaves.
        let _permit = permit;
        parse(&request)
    });
    parsed.await.map_err(|error| Error::internal(format!("cannot parse the job: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_marks_and_lines_of_all_texts_count_and_spaces_do_not() {
        let half = "naïve_1  = 20\n".repeat(limits::HCL_TOKENS / 8);
        assert!(check_size(&[&half, &half]).is_ok());
        assert!(check_size(&[&half, &half, "}"]).unwrap_err().to_string().contains("more than 250000 words"));
    }
}
