//! Trace contexts (W3C Trace Context, level 1): which trace a request belongs to.

use std::fmt;

/// Identifies a span within a trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TraceContext {
    /// Identity of the trace; never all zero.
    pub trace_id: [u8; 16],
    /// The parent span's id; never all zero.
    pub span_id: [u8; 8],
    /// Bit 0: the trace is recorded.
    pub flags: u8,
}

impl TraceContext {
    /// Bytes of the packed form.
    pub const PACKED: usize = 25;

    /// Parses a `traceparent` header; `None` if it is malformed. Callers then serve the request untraced.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.trim().split('-');
        let version = parts.next()?;
        let trace = parts.next()?;
        let span = parts.next()?;
        let flags = parts.next()?;
        if version.len() != 2 || version == "ff" || (version == "00" && parts.next().is_some()) {
            return None;
        }
        bytes::<1>(version)?;
        let [flags] = bytes::<1>(flags)?;
        let context = Self { trace_id: bytes(trace)?, span_id: bytes(span)?, flags };
        context.is_valid().then_some(context)
    }

    /// Decodes the packed form; `None` if it is malformed.
    #[must_use]
    pub fn unpack(packed: &[u8]) -> Option<Self> {
        let (trace, rest) = packed.split_at_checked(16)?;
        let (span, flags) = rest.split_at_checked(8)?;
        let [flags] = flags else { return None };
        let context =
            Self { trace_id: trace.try_into().ok()?, span_id: span.try_into().ok()?, flags: *flags };
        context.is_valid().then_some(context)
    }

    /// Trace id, span id, flags.
    #[must_use]
    pub fn pack(&self) -> Vec<u8> {
        let mut packed = Vec::with_capacity(Self::PACKED);
        packed.extend(self.trace_id);
        packed.extend(self.span_id);
        packed.push(self.flags);
        packed
    }

    /// The trace's identity in lower-case hexadecimal, as log lines name it.
    #[must_use]
    pub fn trace_id_text(&self) -> String {
        hex::encode(self.trace_id)
    }

    /// Whether the trace is recorded.
    #[must_use]
    pub fn is_sampled(&self) -> bool {
        self.flags & 1 == 1
    }

    fn is_valid(&self) -> bool {
        self.trace_id != [0; 16] && self.span_id != [0; 8]
    }
}

impl fmt::Display for TraceContext {
    /// As a `traceparent` header.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "00-{}-{}-{:02x}", hex::encode(self.trace_id), hex::encode(self.span_id), self.flags)
    }
}

/// Exactly `N` bytes of lower-case hexadecimal digits.
fn bytes<const N: usize>(text: &str) -> Option<[u8; N]> {
    // The standard forbids upper case, which `hex` accepts.
    if text.bytes().any(|digit| digit.is_ascii_uppercase()) {
        return None;
    }
    let mut out = [0; N];
    hex::decode_to_slice(text, &mut out).ok()?;
    Some(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

    #[test]
    fn a_traceparent_reads_back() {
        let context = TraceContext::parse(TEXT).unwrap();
        assert!(context.is_sampled());
        assert_eq!(context.to_string(), TEXT);
        assert_eq!(context.trace_id_text(), "0af7651916cd43dd8448eb211c80319c");
        assert_eq!(TraceContext::unpack(&context.pack()), Some(context));
    }

    #[test]
    fn a_malformed_traceparent_is_ignored() {
        for text in [
            "",
            "00",
            "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331",
            "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01-x",
            "ff-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
            "00-0AF7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
            "00-00000000000000000000000000000000-b7ad6b7169203331-01",
            "00-0af7651916cd43dd8448eb211c80319c-0000000000000000-01",
            "00-0af7651916cd43dd8448eb211c80319é-b7ad6b7169203331-01",
        ] {
            assert_eq!(TraceContext::parse(text), None, "{text}");
        }
        assert_eq!(TraceContext::unpack(&[1; 24]), None);
        assert_eq!(TraceContext::unpack(&[0; 25]), None);
    }
}
