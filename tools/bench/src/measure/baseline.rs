//! Measures the machine without Ottla during the same run, using a plain file and a bare HTTP
//! server. Results are also reported as fractions of these baselines, because machines differ.

use super::flow::TrafficStats;
use crate::load::producer::Producer;
use crate::options::{self, Load};
use crate::verify::readback::PAGE_BYTES_MAX;
use crate::wire::connection::Connection;
use crate::wire::login::Login;
use crate::wire::record::RecordWriter;
use crate::wire::request::{self, RequestEncoder};
use crate::wire::target::Target;
use bytes::Bytes;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::size::to_f64;
use serde::Serialize;
use server_http::bare;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

const WINDOW: Duration = Duration::from_millis(1200);
const WARM_UP: Duration = Duration::from_millis(300);
/// The size at which the file is truncated and restarted, similar to a segment roll.
const FILE_BYTES_MAX: u64 = 256 << 20;

/// The baseline measurements, and the benchmark result relative to them.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct Baseline {
    /// The throughput of one file with `fdatasync` after each write, where a write is the size of
    /// one request from every producer. This is the upper bound for a flush that all producers
    /// share.
    pub(crate) file_megabytes_per_second: f64,
    /// The file throughput divided by the number of replicas, because the nodes of a local cluster
    /// share one disk.
    pub(crate) file_megabytes_per_second_each_copy: f64,
    /// The throughput of the same producers and request bodies against an axum echo server, if the
    /// run writes.
    pub(crate) echo_records_per_second: Option<f64>,
    /// The throughput of the same number of consumers against an axum server that serves full pages
    /// from memory, if the run reads.
    pub(crate) pages_megabytes_per_second: Option<f64>,
    /// The write throughput as a fraction of each baseline.
    pub(crate) written_as_fraction_of: Option<BaselineFractions>,
    /// The read throughput as a fraction of each baseline.
    pub(crate) read_as_fraction_of: Option<BaselineFractions>,
}

/// A result as a fraction of the baselines.
#[derive(Debug, Clone, Copy, Serialize)]
pub(crate) struct BaselineFractions {
    pub(crate) file: f64,
    pub(crate) file_each_copy: f64,
    /// The fraction of the bare HTTP server's throughput, measured in records for writes and in
    /// bytes for reads.
    pub(crate) http: Option<f64>,
}

/// The run that baselines are measured for.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BaselineWorkload<'a> {
    pub(crate) target: &'a Target,
    pub(crate) load: &'a Arc<Load>,
    pub(crate) writes: bool,
    /// The number of consumers, or 0 if the run does not read.
    pub(crate) consumers: u32,
}

impl Baseline {
    /// Measures the baselines, using a temporary file in `directory`.
    pub(crate) async fn measure(
        workload: BaselineWorkload<'_>,
        directory: &Path,
    ) -> Result<Self, Failure> {
        let failed = |error: io::Error| Failure::new(Exit::Failed, format!("baseline: {error}"));
        let BaselineWorkload { target, load, writes, consumers } = workload;
        let producers = usize::try_from(load.producers).expect("at most 1024");
        let bytes = load.request_bytes() * producers;
        let directory = directory.to_owned();
        let file = tokio::task::spawn_blocking(move || file_throughput(bytes, &directory)).await;
        let file = file.map_err(io::Error::other).and_then(|file| file).map_err(failed)? / 1e6;
        let echo =
            if writes { Some(echo_throughput(target, load).await.map_err(failed)?) } else { None };
        let pages = match consumers {
            0 => None,
            consumers => Some(page_throughput(consumers).await.map_err(failed)? / 1e6),
        };
        Ok(Self {
            file_megabytes_per_second: file,
            file_megabytes_per_second_each_copy: file / f64::from(target.replicas.max(1)),
            echo_records_per_second: echo,
            pages_megabytes_per_second: pages,
            written_as_fraction_of: None,
            read_as_fraction_of: None,
        })
    }

    /// Adds the run's write and read throughput as fractions of the baselines.
    pub(crate) fn with_fractions(
        self,
        written: Option<&TrafficStats>,
        read: Option<&TrafficStats>,
    ) -> Self {
        let fractions = |flow: &TrafficStats, http| BaselineFractions {
            file: flow.megabytes_per_second / self.file_megabytes_per_second,
            file_each_copy: flow.megabytes_per_second / self.file_megabytes_per_second_each_copy,
            http,
        };
        let echo_fraction =
            |flow: &TrafficStats| Some(flow.records_per_second / self.echo_records_per_second?);
        let pages_fraction = |flow: &TrafficStats| {
            Some(flow.megabytes_per_second / self.pages_megabytes_per_second?)
        };
        let written_as_fraction_of = written.map(|flow| fractions(flow, echo_fraction(flow)));
        let read_as_fraction_of = read.map(|flow| fractions(flow, pages_fraction(flow)));
        Self { written_as_fraction_of, read_as_fraction_of, ..self }
    }
}

/// Measures the durable write throughput of one file in bytes per second, writing `bytes` per
/// `fdatasync`.
pub(crate) fn file_throughput(bytes: usize, directory: &Path) -> io::Result<f64> {
    let file = tempfile::tempfile_in(directory)?;
    let payload = RecordWriter::filler(bytes);
    write_for(&file, &payload, WARM_UP)?;
    write_for(&file, &payload, WINDOW)
}

fn write_for(file: &File, payload: &[u8], window: Duration) -> io::Result<f64> {
    let length = u64::try_from(payload.len()).unwrap_or(u64::MAX);
    let mut position = 0;
    let mut bytes = 0;
    let started = Instant::now();
    while started.elapsed() < window {
        file.write_all_at(payload, position)?;
        file.sync_data()?;
        position += length;
        bytes += length;
        if position > FILE_BYTES_MAX {
            file.set_len(0)?;
            position = 0;
        }
    }
    Ok(to_f64(bytes) / started.elapsed().as_secs_f64())
}

/// Measures the records per second that the run's producers achieve against an echo server.
async fn echo_throughput(target: &Target, load: &Arc<Load>) -> io::Result<f64> {
    let (_server, address) = serve(Bytes::new()).await?;
    let filler = RecordWriter::filler(load.record_bytes);
    // The echo server supports only HTTP, so batches for the Kafka protocol are sent as raw
    // batches.
    let path =
        if load.path == options::WritePath::Kafka { options::WritePath::Raw } else { load.path };
    let load = Arc::new(Load { path, ..Load::clone(load) });
    let (from, until) = window();
    let mut clients = JoinSet::new();
    for number in 0..load.producers {
        let record_writer = RecordWriter::new(number, load.record_bytes, Arc::clone(&filler));
        let timeout = Producer::broker_timeout(target.client.timeout());
        let encoder = RequestEncoder::new(Arc::clone(&load), target, record_writer, timeout);
        clients.spawn(echo_client(encoder, address.clone(), from, until));
    }
    total_per_second(clients).await
}

/// Measures the bytes per second that `consumers` clients receive from a server that returns a
/// fixed page.
async fn page_throughput(consumers: u32) -> io::Result<f64> {
    let page = Bytes::from(vec![b'x'; usize::try_from(PAGE_BYTES_MAX).expect("4 MiB")]);
    let (_server, address) = serve(page).await?;
    let (from, until) = window();
    let mut clients = JoinSet::new();
    for _ in 0..consumers {
        clients.spawn(page_client(address.clone(), from, until));
    }
    total_per_second(clients).await
}

/// Starts the bare HTTP server and returns its task and address. The server stops when the
/// `JoinSet` is dropped.
async fn serve(page: Bytes) -> io::Result<(JoinSet<io::Error>, String)> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?.to_string();
    let mut server = JoinSet::new();
    server.spawn(bare::serve(listener, page));
    Ok((server, address))
}

fn window() -> (Instant, Instant) {
    let from = Instant::now() + WARM_UP;
    (from, from + WINDOW)
}

async fn total_per_second(mut clients: JoinSet<io::Result<u64>>) -> io::Result<f64> {
    let mut sum = 0;
    while let Some(joined) = clients.join_next().await {
        sum += joined.map_err(io::Error::other).and_then(|joined| joined)?;
    }
    Ok(to_f64(sum) / WINDOW.as_secs_f64())
}

/// Fetches pages in a loop and returns the number of bytes received within the measurement window.
async fn page_client(address: String, from: Instant, until: Instant) -> io::Result<u64> {
    let mut connection = Connection::open(&address, &Login::default()).await?;
    let request = request::get("/", request::BATCH_MEDIA_TYPE, "");
    let mut bytes = 0;
    while Instant::now() < until {
        let (page, reusable) = connection.exchange(&request).await?;
        connection = reusable.ok_or(io::ErrorKind::UnexpectedEof)?;
        if (from..until).contains(&Instant::now()) {
            bytes += u64::try_from(page.body.len()).unwrap_or(u64::MAX);
        }
    }
    Ok(bytes)
}

/// Sends requests in a loop and returns the number of records echoed within the measurement window.
async fn echo_client(
    mut encoder: RequestEncoder,
    address: String,
    from: Instant,
    until: Instant,
) -> io::Result<u64> {
    let mut connection = Connection::open(&address, &Login::default()).await?;
    let mut records = 0;
    while Instant::now() < until {
        let request = encoder.next_request(0, 0);
        let (_echo, reusable) = connection.exchange(&request.bytes).await?;
        connection = reusable.ok_or(io::ErrorKind::UnexpectedEof)?;
        if (from..until).contains(&Instant::now()) {
            records += request.tally.records;
        }
    }
    Ok(records)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_is_reported_as_a_fraction_of_each_baseline() {
        let baseline = Baseline {
            file_megabytes_per_second: 300.0,
            file_megabytes_per_second_each_copy: 100.0,
            echo_records_per_second: Some(1000.0),
            ..Baseline::default()
        };
        let flow = TrafficStats {
            megabytes_per_second: 50.0,
            records_per_second: 100.0,
            ..TrafficStats::default()
        };
        let baseline = baseline.with_fractions(Some(&flow), None);
        let written = baseline.written_as_fraction_of.unwrap();
        assert!((written.file * 6.0 - 1.0).abs() < 1e-9);
        assert!((written.file_each_copy - 0.5).abs() < 1e-9);
        assert!((written.http.unwrap() - 0.1).abs() < 1e-9);
        assert!(baseline.read_as_fraction_of.is_none());
    }
}
