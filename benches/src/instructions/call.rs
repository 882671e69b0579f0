//! Sends a request with JSON over HTTP, and reads its answer.

use serde_json::Value;

use crate::load::wire::Wire;

/// Sends a request for a path below `/api/v1/`. An answer that reports no success is an error.
pub(super) async fn call(
    wire: &mut Wire,
    method: &str,
    path: &str,
    body: Option<&Value>,
) -> Result<Value, String> {
    let rest = match body.map(Value::to_string) {
        Some(body) => format!(
            "Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        ),
        None => "\r\n".to_owned(),
    };
    let request = format!(
        "{method} /api/v1/{path} HTTP/1.1\r\nHost: {}\r\n{rest}",
        wire.endpoint()
    );
    let (status, answer) = wire.exchange(request.as_bytes()).await?;
    if !(200..300).contains(&status) {
        return Err(format!(
            "{path}: status {status}: {}",
            String::from_utf8_lossy(answer)
        ));
    }
    serde_json::from_slice(answer).map_err(|error| format!("{path}: wrong answer: {error}"))
}
