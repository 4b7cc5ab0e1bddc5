//! A read as `application/octet-stream`: one record, whose value is the body.

use crate::codec::media::MediaType;
use crate::codec::record::BASE64;
use crate::records::{PageBounds, PageEnd, fill_page};
use crate::response::with_content_type;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::Response;
use base64::Engine;
use bytes::BufMut;
use protocol::batch::RecordRef;
use server_broker::Fetched;
use server_core::client_limits::{Budget, ResponseBuffer};
use server_core::error::Error;

/// The maximum size of a record's key and headers in the response headers. By default, nginx
/// rejects a response whose headers exceed 4 KiB in total.
const COPIED_BYTES_MAX: usize = 2048;
/// The maximum number of record headers in a response. Python and `HAProxy` accept 100 in total.
const COPIED_HEADERS_MAX: usize = 64;

/// Returns a single record with its value as the body and its other fields in response headers.
pub(super) fn render_value(
    fetched: &Fetched,
    decompressed_bytes_max: usize,
    budget: &Budget,
) -> Result<(PageEnd, Response), Error> {
    let bounds = PageBounds { records_max: 1, page_bytes_max: usize::MAX, decompressed_bytes_max };
    let mut value = ResponseBuffer::new(budget);
    let mut headers = HeaderMap::new();
    let end = fill_page(&mut value, fetched, bounds, |buf, record, _| {
        buf.put_slice(record.value.unwrap_or_default());
        add_record_headers(&mut headers, record);
    })?;
    let mut response = with_content_type(MediaType::Octets.name(), value.finish());
    if end.records == 0 {
        *response.status_mut() = StatusCode::NO_CONTENT;
        response.headers_mut().remove(header::CONTENT_TYPE);
    }
    response.headers_mut().extend(headers);
    Ok((end, response))
}

/// Adds a record's metadata to the response headers: its key as text or base64, its timestamp, and
/// those record headers whose names and values are valid in HTTP, as far as they fit.
fn add_record_headers(headers: &mut HeaderMap, record: &RecordRef<'_>) {
    headers.insert("record-offset", record.offset.into());
    headers.insert("record-timestamp", record.timestamp.into());
    if record.value.is_none() {
        headers.insert("record-tombstone", HeaderValue::from_static("true"));
    }
    let mut room = COPIED_BYTES_MAX;
    if let Some(key) = record.key {
        let plain = std::str::from_utf8(key).ok().and_then(|_| HeaderValue::from_bytes(key).ok());
        // HTTP strips leading and trailing whitespace from header values.
        let plain = plain.filter(|_| key.trim_ascii() == key);
        let bytes = if plain.is_some() { key.len() } else { key.len().div_ceil(3) * 4 };
        if bytes > room {
            headers.insert("record-key-left-out", HeaderValue::from_static("true"));
        } else if let Some(value) = plain {
            headers.insert("record-key", value);
        } else if let Ok(value) = HeaderValue::from_str(&BASE64.encode(key)) {
            headers.insert("record-key", value);
            headers.insert("record-key-encoding", HeaderValue::from_static("base64"));
        }
        room = room.checked_sub(bytes).unwrap_or(room);
    }
    let (mut copied, mut omitted) = (0, 0_u32);
    for (name, value) in record.headers() {
        let (name, value) = (format!("record-header-{name}"), value.unwrap_or_default());
        let bytes = name.len() + ": ".len() + value.len() + "\r\n".len();
        // A client would get such a value trimmed, or not at all.
        let has_edge_space = value.trim_ascii() != value;
        if bytes <= room
            && !has_edge_space
            && copied < COPIED_HEADERS_MAX
            && let (Ok(name), Ok(value)) =
                (HeaderName::try_from(name), HeaderValue::from_bytes(value))
        {
            headers.append(name, value);
            room -= bytes;
            copied += 1;
        } else {
            omitted += 1;
        }
    }
    if omitted > 0 {
        headers.insert("record-headers-left-out", omitted.into());
    }
}
