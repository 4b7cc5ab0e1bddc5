//! Tests of schemas and records. They form one binary, so that the crate is linked only once.
#![cfg(test)]

mod decode;
mod definition;
mod encode;
