//! Rewrites the generated unary calls to use `codec::unary`, which says why.

use crate::Result;

/// Every generated method has this statement, and then makes or serves its call with the first `.await`.
const CODEC: &str = "let codec = crate::codec::Codec::default();";
const CLIENT_CALL: &str = "self.inner.unary(req, path, codec)";
const SERVER_CALL: &str = "grpc.unary(method, req)";

pub(crate) fn rewrite(source: &str) -> Result<String> {
    let mut parts = source.split(CODEC);
    let mut rewritten = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (call, _) = part.split_once(".await").ok_or("a generated method makes no call")?;
        if call.ends_with(CLIENT_CALL) {
            rewritten +=
                &part.replacen(CLIENT_CALL, "crate::codec::unary::call(&mut self.inner, req, path)", 1);
        } else if call.ends_with(SERVER_CALL) {
            rewritten += "let (method, codec) = crate::codec::unary::serve(method);";
            rewritten += part;
        } else {
            rewritten += CODEC;
            rewritten += part;
        }
    }
    let unary_calls = source.matches(".unary(").count();
    if rewritten.matches("crate::codec::unary::").count() != unary_calls {
        return Err("tonic generates unary calls differently now: update build/unary.rs".into());
    }
    Ok(rewritten)
}
