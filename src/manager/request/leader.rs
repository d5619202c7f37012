//! What the router must know about a request to forward it to the leader, and to retry it.

/// A request that only the leader can serve.
pub(crate) trait LeaderRequest: Send + Sync {
    /// The request ID, or an empty string if there is none.
    fn request_id(&self) -> &str {
        ""
    }

    /// Whether the leader may step down while serving this request and still respond.
    fn may_depose(&self) -> bool {
        false
    }

    /// Whether the state machine deduplicates this request, which makes resending it safe.
    fn is_idempotent(&self) -> bool {
        !self.request_id().is_empty()
    }
}

/// Implements [`LeaderRequest`] for API requests whose `request_id` the state machine deduplicates.
macro_rules! writes {
    ($($request:ident),+ $(,)?) => {
        $(impl $crate::request::leader::LeaderRequest for quorate_wire::api::$request {
            fn request_id(&self) -> &str {
                &self.request_id
            }
        })+
    };
}
pub(crate) use writes;

/// Like [`writes`], for changes of the Raft membership or the leadership.
macro_rules! membership_changes {
    ($($request:ident),+ $(,)?) => {
        $(impl $crate::request::leader::LeaderRequest for quorate_wire::api::$request {
            fn request_id(&self) -> &str {
                &self.request_id
            }

            fn may_depose(&self) -> bool {
                true
            }

            /// Membership changes are not committed atomically with their request IDs.
            fn is_idempotent(&self) -> bool {
                false
            }
        })+
    };
}
pub(crate) use membership_changes;
