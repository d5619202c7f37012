//! The gRPC message codec.

pub(crate) mod unary;

use std::marker::PhantomData;

use prost::Message;
use tonic::codec::{self, BufferSettings};
use tonic_prost::{ProstDecoder, ProstEncoder};

/// The initial buffer size of each direction of a call. Tonic's default of 8 KiB would dominate the memory of an idle
/// stream, and managers hold thousands of those.
const INITIAL_BYTES: usize = 512;
/// Messages are coalesced into writes of up to this size.
const YIELD_BYTES: usize = 32 << 10;

/// The buffer settings of all calls.
#[must_use]
pub fn buffer_settings() -> BufferSettings {
    BufferSettings::new(INITIAL_BYTES, YIELD_BYTES)
}

/// Prost's codec with small buffers. Sends `T`, receives `U`.
#[derive(Debug, Clone)]
pub struct Codec<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for Codec<T, U> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<T, U> codec::Codec for Codec<T, U>
where
    T: Message + Send + 'static,
    U: Message + Default + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = ProstEncoder<T>;
    type Decoder = ProstDecoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstEncoder::new(buffer_settings())
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstDecoder::new(buffer_settings())
    }
}
