//! Commands that are defined once, in `quorate.state.v1`, and routed to the module of their area.

use std::sync::Arc;

use prost::Message as _;
use quorate_proto::state::{self as pb, operation::Area};

use crate::{Command, Receipt, Rejection, apply::Transaction, resource::Kind};

/// The payload of [`Command::Operation`]. An area's message converts to a [`Command`] with `into()`.
#[derive(Debug, Clone, PartialEq)]
pub struct Operation(Arc<Area>);

// The messages have no floating-point fields.
impl Eq for Operation {}

impl Operation {
    /// The area's own message.
    #[must_use]
    pub fn area(&self) -> &Area {
        &self.0
    }

    /// The length of [`Self::encode`]'s result.
    #[must_use]
    pub fn encoded_len(&self) -> usize {
        self.0.encoded_len()
    }

    /// Encodes it as a `quorate.state.v1.Operation`.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.encoded_len());
        self.0.encode(&mut bytes);
        bytes
    }

    /// Reads what [`Self::encode`] wrote.
    ///
    /// # Errors
    /// A description of malformed bytes or an unknown area.
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        let message = pb::Operation::decode(bytes).map_err(|error| error.to_string())?;
        Ok(Self(Arc::new(message.area.ok_or("has no known area")?)))
    }
}

/// Registers areas. Each module provides `apply`, `summary` and `KINDS`.
macro_rules! areas {
    ($($module:ident: $variant:ident($message:ident)),+ $(,)?) => {
        impl Operation {
            pub(crate) fn apply(&self, tx: &mut Transaction<'_>) -> Result<Receipt, Rejection> {
                match self.area() {
                    $(Area::$variant(operation) => crate::$module::apply(tx, operation),)+
                }
            }

            pub(crate) fn summary(&self) -> String {
                match self.area() {
                    $(Area::$variant(operation) => crate::$module::summary(operation),)+
                }
            }
        }

        /// The stored kinds of all areas.
        pub(crate) fn kinds() -> impl Iterator<Item = &'static Kind> {
            [$(crate::$module::KINDS),+].into_iter().flatten()
        }

        $(impl From<pb::$message> for Command {
            fn from(operation: pb::$message) -> Self {
                Self::Operation(Operation(Arc::new(Area::$variant(operation))))
            }
        })+
    };
}

areas! {
    rollout: Rollout(RolloutOperation),
    ca: Ca(CaOperation),
    access: Access(AccessOperation),
    secret: Secret(SecretOperation),
    network: Network(NetworkOperation),
    volume: Volume(VolumeOperation),
    acme: Acme(AcmeOperation),
    dns: Dns(DnsOperation),
    batch: Batch(BatchOperation),
    preemption: Preemption(PreemptionOperation),
    quota: Quota(QuotaOperation),
    notification: Notification(NotificationOperation),
    clock: Clock(ClockOperation),
    image: Image(ImageOperation),
    image_update: ImageUpdate(ImageUpdateOperation),
    stack: Stack(StackOperation),
    source: Source(SourceOperation),
    stack_intent: Intent(IntentOperation),
    device_paths: Device(DeviceOperation),
    control: Control(ControlOperation),
}
