//! The primitive types of the Kafka protocol, whose encoding depends on the message version.
//!
//! In *flexible* versions (KIP-482), lengths are compact and each struct ends with tagged fields.
//! Unknown tags are skipped. The input is untrusted, so a length or count causes no allocation
//! until the corresponding bytes are present, and the number of array elements in a message is
//! limited.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use uuid::Uuid;

/// The maximum total number of array elements in one message. A decoded element uses more memory
/// than its encoding.
pub const ELEMENTS_MAX: usize = 200_000;
/// The minimum size, in bytes, of a value that is shared instead of copied into the output.
const SHARED_BYTES_MIN: usize = 4 << 10;

/// The reason why a message cannot be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    /// The message ends too early.
    #[error("the message ends within a field")]
    Short,
    /// A length is negative and is not the null marker.
    #[error("invalid length {0}")]
    Length(i64),
    /// A varint does not end within five bytes.
    #[error("a varint is too long")]
    Number,
    /// A string is not valid UTF-8.
    #[error("a string is not valid UTF-8")]
    Text,
    /// A non-nullable field is null.
    #[error("a non-nullable field is null")]
    Null,
    /// The message has more array elements than the limit.
    #[error("more than {ELEMENTS_MAX} array elements")]
    Elements,
}

/// A decoder over the unread part of a message.
#[derive(Debug)]
pub struct Input {
    rest: Bytes,
    version: i16,
    flexible: bool,
    elements_remaining: usize,
}

impl Input {
    /// Creates a decoder for `message`.
    pub fn new(message: Bytes, version: i16, flexible: bool) -> Self {
        Self { rest: message, version, flexible, elements_remaining: ELEMENTS_MAX }
    }

    /// Returns the version of the message.
    pub fn version(&self) -> i16 {
        self.version
    }

    /// Returns the bytes that have not been read.
    pub fn rest(self) -> Bytes {
        self.rest
    }

    fn take(&mut self, count: usize) -> Result<Bytes, Malformed> {
        if count > self.rest.len() {
            return Err(Malformed::Short);
        }
        Ok(self.rest.split_to(count))
    }

    fn read_varint(&mut self) -> Result<u32, Malformed> {
        let mut value = 0u32;
        for shift in [0, 7, 14, 21, 28] {
            let byte = self.rest.try_get_u8().map_err(|_short| Malformed::Short)?;
            value |= u32::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(Malformed::Number)
    }

    /// Reads a length prefix, returning `None` for null. In non-flexible versions, the prefix is an
    /// `i16` for a string (`is_string`) and an `i32` otherwise.
    fn read_length(&mut self, is_string: bool) -> Result<Option<usize>, Malformed> {
        let length = if self.flexible {
            i64::from(self.read_varint()?) - 1
        } else if is_string {
            i16::read(self)?.into()
        } else {
            i32::read(self)?.into()
        };
        match length {
            -1 => Ok(None),
            length => {
                usize::try_from(length).map(Some).map_err(|_negative| Malformed::Length(length))
            }
        }
    }

    /// Reads the tagged fields at the end of a struct. Calls `read_field` with each tag and its
    /// bytes, so that it can decode the tags that it recognizes.
    pub fn tags(
        &mut self,
        read_field: &mut dyn FnMut(u32, &mut Self) -> Result<(), Malformed>,
    ) -> Result<(), Malformed> {
        if !self.flexible {
            return Ok(());
        }
        for _ in 0..self.read_varint()? {
            let tag = self.read_varint()?;
            let size = self.read_varint()?.try_into().map_err(|_too_large| Malformed::Short)?;
            let rest = self.take(size)?;
            let elements_remaining = self.elements_remaining;
            let mut field =
                Self { rest, version: self.version, flexible: self.flexible, elements_remaining };
            read_field(tag, &mut field)?;
            self.elements_remaining = field.elements_remaining;
        }
        Ok(())
    }
}

/// An encoder for a message. It produces a sequence of chunks, so that large values are not copied.
#[derive(Debug)]
pub struct Output {
    chunks: Vec<Bytes>,
    buffer: BytesMut,
    version: i16,
    flexible: bool,
}

impl Output {
    /// Creates an empty encoder.
    pub fn new(version: i16, flexible: bool) -> Self {
        Self { chunks: Vec::new(), buffer: BytesMut::new(), version, flexible }
    }

    /// Returns the version of the message.
    pub fn version(&self) -> i16 {
        self.version
    }

    /// Returns the number of bytes written so far.
    pub fn len(&self) -> usize {
        self.buffer.len() + self.chunks.iter().map(Bytes::len).sum::<usize>()
    }

    /// Returns whether no bytes have been written.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the encoded message as a sequence of chunks.
    pub fn finish(mut self) -> Vec<Bytes> {
        self.flush_buffer();
        self.chunks
    }

    fn flush_buffer(&mut self) {
        if !self.buffer.is_empty() {
            self.chunks.push(self.buffer.split().freeze());
        }
    }

    fn write_varint(&mut self, mut value: u32) {
        loop {
            let [low, ..] = value.to_le_bytes();
            value >>= 7;
            if value == 0 {
                self.buffer.put_u8(low & 0x7f);
                return;
            }
            self.buffer.put_u8(low | 0x80);
        }
    }

    fn write_length(&mut self, length: Option<usize>, is_string: bool) {
        let length = length.map(|length| u32::try_from(length).expect("a message is below 4 GiB"));
        if self.flexible {
            self.write_varint(length.map_or(0, |length| length + 1));
        } else if is_string {
            let length =
                length.map(|length| i16::try_from(length).expect("a string is below 32 KiB"));
            self.buffer.put_i16(length.unwrap_or(-1));
        } else {
            let length =
                length.map(|length| i32::try_from(length).expect("a message is below 2 GiB"));
            self.buffer.put_i32(length.unwrap_or(-1));
        }
    }

    fn write_bytes(&mut self, bytes: &Bytes) {
        if bytes.len() < SHARED_BYTES_MIN {
            self.buffer.put_slice(bytes);
        } else {
            self.flush_buffer();
            self.chunks.push(bytes.clone());
        }
    }

    /// Writes the tagged fields at the end of a struct, in the order of their tags.
    pub fn tags(&mut self, fields: Vec<(u32, Self)>) {
        if !self.flexible {
            return;
        }
        self.write_varint(u32::try_from(fields.len()).expect("the tag count fits in a u32"));
        for (tag, field) in fields {
            self.write_varint(tag);
            self.write_varint(u32::try_from(field.len()).expect("a message is below 4 GiB"));
            for chunk in field.finish() {
                self.write_bytes(&chunk);
            }
        }
    }

    /// Returns an empty encoder for a tagged field of this message.
    #[must_use]
    pub fn tagged(&self) -> Self {
        Self::new(self.version, self.flexible)
    }
}

/// A type that can be encoded as a field of a message.
pub trait Field: Sized {
    /// Reads the value.
    fn read(input: &mut Input) -> Result<Self, Malformed>;
    /// Writes the value.
    fn write(&self, output: &mut Output);
    /// Generates a pseudo-random value for tests.
    #[cfg(test)]
    fn sample(sampler: &mut Sampler) -> Self;
}

macro_rules! numbers {
    ($($number:ty => $get:ident $put:ident),*) => { $(
        impl Field for $number {
            fn read(input: &mut Input) -> Result<Self, Malformed> {
                input.rest.$get().map_err(|_short| Malformed::Short)
            }

            fn write(&self, output: &mut Output) {
                output.buffer.$put(*self);
            }

            #[cfg(test)]
            fn sample(sampler: &mut Sampler) -> Self {
                Self::try_from(sampler.below(100)).expect("it is small")
            }
        }
    )* };
}

numbers! {
    i8 => try_get_i8 put_i8,
    i16 => try_get_i16 put_i16,
    u16 => try_get_u16 put_u16,
    i32 => try_get_i32 put_i32,
    i64 => try_get_i64 put_i64
}

/// A floating-point number.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Double(u64);

impl From<f64> for Double {
    fn from(number: f64) -> Self {
        Self(number.to_bits())
    }
}

impl From<Double> for f64 {
    fn from(number: Double) -> Self {
        Self::from_bits(number.0)
    }
}

impl Field for Double {
    fn read(input: &mut Input) -> Result<Self, Malformed> {
        input.rest.try_get_u64().map(Self).map_err(|_short| Malformed::Short)
    }

    fn write(&self, output: &mut Output) {
        output.buffer.put_u64(self.0);
    }

    #[cfg(test)]
    fn sample(sampler: &mut Sampler) -> Self {
        Self::from(f64::from(sampler.below(100)))
    }
}

impl Field for bool {
    fn read(input: &mut Input) -> Result<Self, Malformed> {
        Ok(i8::read(input)? != 0)
    }

    fn write(&self, output: &mut Output) {
        i8::from(*self).write(output);
    }

    #[cfg(test)]
    fn sample(sampler: &mut Sampler) -> Self {
        sampler.below(2) == 1
    }
}

impl Field for Uuid {
    fn read(input: &mut Input) -> Result<Self, Malformed> {
        input.rest.try_get_u128().map(Self::from_u128).map_err(|_short| Malformed::Short)
    }

    fn write(&self, output: &mut Output) {
        output.buffer.put_u128(self.as_u128());
    }

    #[cfg(test)]
    fn sample(sampler: &mut Sampler) -> Self {
        Self::from_u128(sampler.below(1000).into())
    }
}

impl Field for Option<String> {
    fn read(input: &mut Input) -> Result<Self, Malformed> {
        let Some(length) = input.read_length(true)? else { return Ok(None) };
        let text = input.take(length)?;
        let text = std::str::from_utf8(&text).map_err(|_invalid| Malformed::Text)?;
        Ok(Some(text.to_owned()))
    }

    fn write(&self, output: &mut Output) {
        output.write_length(self.as_ref().map(String::len), true);
        output.buffer.put_slice(self.as_deref().unwrap_or_default().as_bytes());
    }

    #[cfg(test)]
    fn sample(sampler: &mut Sampler) -> Self {
        Some(String::sample(sampler))
    }
}

impl Field for String {
    fn read(input: &mut Input) -> Result<Self, Malformed> {
        Option::<Self>::read(input)?.ok_or(Malformed::Null)
    }

    fn write(&self, output: &mut Output) {
        output.write_length(Some(self.len()), true);
        output.buffer.put_slice(self.as_bytes());
    }

    #[cfg(test)]
    fn sample(sampler: &mut Sampler) -> Self {
        "añ".repeat(sampler.length())
    }
}

impl Field for Option<Bytes> {
    fn read(input: &mut Input) -> Result<Self, Malformed> {
        let Some(length) = input.read_length(false)? else { return Ok(None) };
        input.take(length).map(Some)
    }

    fn write(&self, output: &mut Output) {
        output.write_length(self.as_ref().map(Bytes::len), false);
        if let Some(bytes) = self {
            output.write_bytes(bytes);
        }
    }

    #[cfg(test)]
    fn sample(sampler: &mut Sampler) -> Self {
        Some(Bytes::sample(sampler))
    }
}

impl Field for Bytes {
    fn read(input: &mut Input) -> Result<Self, Malformed> {
        Option::<Self>::read(input)?.ok_or(Malformed::Null)
    }

    fn write(&self, output: &mut Output) {
        output.write_length(Some(self.len()), false);
        output.write_bytes(self);
    }

    #[cfg(test)]
    fn sample(sampler: &mut Sampler) -> Self {
        vec![7; sampler.length()].into()
    }
}

impl<T: Field> Field for Option<Vec<T>> {
    fn read(input: &mut Input) -> Result<Self, Malformed> {
        let Some(count) = input.read_length(false)? else { return Ok(None) };
        if count > input.rest.len() {
            // Each element occupies at least one byte.
            return Err(Malformed::Short);
        }
        input.elements_remaining =
            input.elements_remaining.checked_sub(count).ok_or(Malformed::Elements)?;
        // A loop, because `collect` would compile a dozen adapters for each type of element.
        let mut elements = Vec::new();
        for _ in 0..count {
            elements.push(T::read(input)?);
        }
        Ok(Some(elements))
    }

    fn write(&self, output: &mut Output) {
        output.write_length(self.as_ref().map(Vec::len), false);
        for element in self.iter().flatten() {
            element.write(output);
        }
    }

    #[cfg(test)]
    fn sample(sampler: &mut Sampler) -> Self {
        Some(Vec::sample(sampler))
    }
}

impl<T: Field> Field for Vec<T> {
    fn read(input: &mut Input) -> Result<Self, Malformed> {
        Option::<Self>::read(input)?.ok_or(Malformed::Null)
    }

    fn write(&self, output: &mut Output) {
        output.write_length(Some(self.len()), false);
        for element in self {
            element.write(output);
        }
    }

    #[cfg(test)]
    fn sample(sampler: &mut Sampler) -> Self {
        (0..sampler.below(3)).map(|_| T::sample(sampler)).collect()
    }
}

/// A struct that may be null (KIP-893).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Nullable<T>(pub Option<T>);

impl<T: Field> Field for Nullable<T> {
    fn read(input: &mut Input) -> Result<Self, Malformed> {
        if i8::read(input)? < 0 {
            Ok(Self(None))
        } else {
            T::read(input).map(|value| Self(Some(value)))
        }
    }

    fn write(&self, output: &mut Output) {
        match &self.0 {
            None => (-1i8).write(output),
            Some(value) => {
                1i8.write(output);
                value.write(output);
            }
        }
    }

    #[cfg(test)]
    fn sample(sampler: &mut Sampler) -> Self {
        Self((sampler.below(2) == 1).then(|| T::sample(sampler)))
    }
}

/// A sequence of record batches, each exactly as stored in the log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Batches {
    /// The batches that are in memory.
    pub chunks: Vec<Bytes>,
    /// The size of further batches, which the sender reads while it sends the message. An empty
    /// chunk marks their place in the encoding.
    pub streamed_bytes: usize,
}

impl Batches {
    /// Returns the size of all batches.
    pub fn bytes(&self) -> usize {
        self.chunks.iter().map(Bytes::len).sum::<usize>() + self.streamed_bytes
    }
}

impl FromIterator<Bytes> for Batches {
    fn from_iter<I: IntoIterator<Item = Bytes>>(chunks: I) -> Self {
        Self { chunks: chunks.into_iter().collect(), streamed_bytes: 0 }
    }
}

impl Field for Batches {
    fn read(input: &mut Input) -> Result<Self, Malformed> {
        Ok(Option::<Bytes>::read(input)?.into_iter().filter(|bytes| !bytes.is_empty()).collect())
    }

    fn write(&self, output: &mut Output) {
        output.write_length(Some(self.bytes()), false);
        for batch in &self.chunks {
            output.write_bytes(batch);
        }
        if self.streamed_bytes > 0 {
            output.flush_buffer();
            output.chunks.push(Bytes::new());
        }
    }

    #[cfg(test)]
    fn sample(sampler: &mut Sampler) -> Self {
        Self::from_iter([vec![7; 1 + usize::from(bool::sample(sampler))].into()])
    }
}

/// A deterministic generator of test values. The same seed yields the same values.
#[cfg(test)]
#[derive(Debug)]
pub struct Sampler {
    state: u64,
    /// The version of the message being generated.
    pub version: i16,
}

#[cfg(test)]
impl Sampler {
    /// Creates a generator from `seed`.
    pub fn new(seed: u64, version: i16) -> Self {
        Self { state: seed, version }
    }

    /// Returns a number in `0..limit`.
    pub fn below(&mut self, limit: u32) -> u32 {
        self.state = self.state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        u32::try_from(self.state >> 33).expect("31 bits") % limit
    }

    fn length(&mut self) -> usize {
        self.below(40).try_into().expect("it is small")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(value: &impl Field, flexible: bool) -> Bytes {
        let mut output = Output::new(0, flexible);
        value.write(&mut output);
        output.finish().concat().into()
    }

    #[test]
    fn values_round_trip_with_classic_and_compact_lengths() {
        for flexible in [false, true] {
            let strings = vec![Some("topic".to_owned()), None, Some(String::new())];
            let mut input = Input::new(encoded(&strings, flexible), 0, flexible);
            assert_eq!(Vec::<Option<String>>::read(&mut input), Ok(strings));
            let large = Batches::from_iter([vec![7; SHARED_BYTES_MIN].into(), vec![8; 3].into()]);
            let mut input = Input::new(encoded(&large, flexible), 0, flexible);
            let joined: Bytes = large.chunks.concat().into();
            assert_eq!(Batches::read(&mut input), Ok(Batches::from_iter([joined])));
            assert!(input.rest().is_empty());
        }
    }

    #[test]
    fn oversized_array_count_is_rejected_before_allocation() {
        let count = Bytes::from_static(&[0x7f, 0xff, 0xff, 0xff]);
        let mut input = Input::new(count, 0, false);
        assert_eq!(Vec::<i64>::read(&mut input), Err(Malformed::Short));
        let many = vec![0i8; ELEMENTS_MAX + 1];
        let mut input = Input::new(encoded(&many, true), 0, true);
        assert_eq!(Vec::<i8>::read(&mut input), Err(Malformed::Elements));
    }

    #[test]
    fn a_large_value_is_not_copied() {
        let batch = Bytes::from(vec![1; SHARED_BYTES_MIN]);
        let mut output = Output::new(0, true);
        Batches::from_iter([batch.clone()]).write(&mut output);
        assert!(output.finish().iter().any(|chunk| chunk.as_ptr() == batch.as_ptr()));
    }

    #[test]
    fn unknown_tagged_fields_are_ignored() {
        let mut output = Output::new(0, true);
        let mut field = output.tagged();
        "later".to_owned().write(&mut field);
        output.tags(vec![(9, field)]);
        5i16.write(&mut output);
        let mut input = Input::new(output.finish().concat().into(), 0, true);
        input.tags(&mut |_, _| Ok(())).unwrap();
        assert_eq!(i16::read(&mut input), Ok(5));
    }
}
