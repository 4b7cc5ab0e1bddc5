//! The location of a cluster's tiered storage, which a fault can make unreachable.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

use rustix::fs::{CWD, RenameFlags, renameat_with};
use testbed::{Fault, Link};
use tokio::sync::Mutex;
use uuid::Uuid;

use crate::environment::janitor::Resource;
use crate::environment::{Environment, Kind};

/// The server's environment variable for the location. A run that sets it tiers the topics of its
/// workload.
pub const TIER_LOCATION: &str = "OTTLA_TIER_LOCATION";
const ENDPOINT: &str = "AWS_ENDPOINT_URL";
/// Without these, the nodes would look for the credentials of the user or the machine.
const KEYS: [&str; 2] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"];
/// The directory that holds the objects, and the regular file that takes its place during an
/// outage.
const OBJECTS: &str = "objects";
const PLACEHOLDER: &str = "placeholder";

/// A directory or an S3 bucket that all nodes share.
pub(crate) struct Bucket {
    backend: Backend,
    /// The environment variables that point a node at the bucket.
    pub(super) variables: Vec<(String, String)>,
    /// Held during an outage, because outages cannot overlap.
    pub(crate) outage: Mutex<()>,
}

enum Backend {
    /// A directory that belongs to this run.
    Directory(PathBuf),
    /// A proxy in front of an S3 server. An outage closes its connections, also between a request
    /// and its response.
    S3(Link),
}

impl Bucket {
    pub(super) fn open(location: &str, environment: &Environment) -> io::Result<Self> {
        if location.starts_with("s3://") {
            return Self::open_s3(environment);
        }
        let dir = std::path::absolute(location)?.join(format!("jepsen-{}", Uuid::new_v4()));
        environment.janitor.register(Resource::Directory(dir.clone()))?;
        fs::create_dir_all(dir.join(OBJECTS))?;
        fs::write(dir.join(PLACEHOLDER), "")?;
        let variables = vec![(TIER_LOCATION.to_owned(), dir.join(OBJECTS).display().to_string())];
        Ok(Self { backend: Backend::Directory(dir), variables, outage: Mutex::default() })
    }

    fn open_s3(environment: &Environment) -> io::Result<Self> {
        let url = env::var(ENDPOINT).unwrap_or_default();
        let server =
            url.strip_prefix("http://").and_then(|address| address.parse::<SocketAddr>().ok());
        let has_keys = KEYS.iter().all(|name| env::var(name).is_ok_and(|key| !key.is_empty()));
        let is_ready = has_keys && environment.kind == Kind::Loopback;
        let Some(server) = server.filter(|server| is_ready && server.ip().is_loopback()) else {
            return Err(io::Error::other(format!(
                "an s3:// location needs --environment loopback, {ENDPOINT}=http://127.0.0.1:PORT, {}",
                KEYS.join(" and ")
            )));
        };
        let link = Link::start(&server.to_string(), Fault::None)?;
        let url = format!("http://{}", link.address());
        // Also set `AWS_ENDPOINT_URL_S3`, because an inherited value would take precedence.
        let variables =
            [(ENDPOINT, url.as_str()), ("AWS_ENDPOINT_URL_S3", &url), ("AWS_ALLOW_HTTP", "true")];
        let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        Ok(Self { backend: Backend::S3(link), variables, outage: Mutex::default() })
    }

    /// Starts an outage, or ends the current one.
    pub(crate) fn toggle_outage(&self) -> io::Result<()> {
        match &self.backend {
            // An atomic exchange leaves no moment in which a node could create the directory again.
            Backend::Directory(dir) => {
                let [objects, placeholder] = [OBJECTS, PLACEHOLDER].map(|name| dir.join(name));
                renameat_with(CWD, objects, CWD, placeholder, RenameFlags::EXCHANGE)?;
            }
            Backend::S3(link) if link.fault() == Fault::Cut => link.set(Fault::None),
            Backend::S3(link) => link.set(Fault::Cut),
        }
        Ok(())
    }

    /// Returns the size of every object that holds records, or `None` for S3, which the harness
    /// cannot list.
    pub(crate) fn object_sizes(&self) -> io::Result<Option<Vec<u64>>> {
        match &self.backend {
            Backend::Directory(dir) => sizes_below(dir).map(Some),
            Backend::S3(_) => Ok(None),
        }
    }
}

fn sizes_below(dir: &Path) -> io::Result<Vec<u64>> {
    let mut sizes = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            sizes.extend(sizes_below(&path)?);
        } else if path.extension().is_some_and(|extension| extension == "log") {
            sizes.push(path.metadata()?.len());
        }
    }
    Ok(sizes)
}
