//! Finds the zone of a pod, and its address outside the Kubernetes cluster.

use super::api::{Api, ApiError, address};
use super::names::Names;
use super::{Pod, PodArgs};
use raft::NodeId;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use server::Server;
use std::future::pending;
use std::time::Duration;
use tokio::time::sleep;

/// The interval at which a running pod reads its Service again.
const ADDRESS_INTERVAL: Duration = Duration::from_secs(20);

/// The rack and the external address of a pod.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Placement {
    pub(super) rack: Option<String>,
    /// The Kafka address for clients outside the Kubernetes cluster.
    pub(super) external: Option<String>,
}

impl Placement {
    /// Fails if a requested value is missing, because the node would receive replicas that are in
    /// the wrong zone or that outside clients cannot reach.
    pub(super) async fn read(args: &PodArgs, names: &Names, api: &Api) -> Result<Self, ApiError> {
        let mut placement = Self::default();
        if let Some((name, label)) = args.machine.as_ref().zip(args.rack_label.as_ref()) {
            let machine = api.machine(name).await?;
            let labels = machine.pointer("/metadata/labels");
            let rack = labels.and_then(|labels| labels.get(label)?.as_str()).ok_or_else(|| {
                ApiError::Missing(format!("the Kubernetes node {name} has no label {label}"))
            })?;
            placement.rack = Some(rack.to_owned());
        }
        if let Some(host) = &args.external_host {
            placement.external = Some(read_external(host, names, api).await?);
        }
        Ok(placement)
    }
}

impl Pod {
    /// Returns when this node should restart, because its Service has another address than the
    /// advertised one.
    pub(in super::super) async fn await_new_address(&self, server: &Server) {
        let Some((host, advertised)) = &self.external else { return pending().await };
        loop {
            // Stagger the checks by ordinal, so that pods do not all find it safe to stop at once.
            sleep(ADDRESS_INTERVAL + Duration::from_secs(self.names.ordinal)).await;
            match read_external(host, &self.names, &self.api).await {
                Ok(address) if address != *advertised => {
                    tracing::warn!(
                        "the external address is now {address}, so this node restarts once that is safe"
                    );
                    let check = server.broker().health().safe_to_stop(NodeId(self.node));
                    if Box::pin(check).await.is_ok_and(|(view, _)| view.in_the_way.is_empty()) {
                        return;
                    }
                }
                Err(ApiError::Missing(reason)) => {
                    tracing::warn!("outside clients cannot reach this node: {reason}");
                }
                Ok(_) | Err(ApiError::Denied(_) | ApiError::Unavailable(_)) => {}
            }
        }
    }
}

async fn read_external(host: &str, names: &Names, api: &Api) -> Result<String, ApiError> {
    let name = format!("{}-external", names.pod);
    external_address(&api.service(&name).await?, host)
        .ok_or_else(|| ApiError::Missing(format!("the Service {name} has no external address yet")))
}

/// Returns the address of a pod's Service. `host` replaces that of a load balancer, unless empty.
fn external_address(service: &Value, host: &str) -> Option<String> {
    if service.pointer("/spec/type")? == "NodePort" {
        let port = service.pointer("/spec/ports/0/nodePort")?.as_u64()?;
        return (!host.is_empty()).then(|| address(host, port));
    }
    let ingress = service.pointer("/status/loadBalancer/ingress/0")?;
    let assigned = ingress.get("hostname").or(ingress.get("ip"))?.as_str()?;
    let port = service.pointer("/spec/ports/0/port")?.as_u64()?;
    Some(address(if host.is_empty() { assigned } else { host }, port))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_external_address_follows_the_service() {
        for (kind, ingress, host, expected) in [
            ("NodePort", json!([]), "a.example", Some("a.example:30001")),
            ("NodePort", json!([]), "fd00::1", Some("[fd00::1]:30001")),
            ("NodePort", json!([]), "", None),
            ("LoadBalancer", json!([]), "a.example", None),
            ("LoadBalancer", json!([{ "ip": "192.0.2.1" }]), "", Some("192.0.2.1:9094")),
            ("LoadBalancer", json!([{ "hostname": "lb.example" }]), "", Some("lb.example:9094")),
            ("LoadBalancer", json!([{ "ip": "192.0.2.1" }]), "a.example", Some("a.example:9094")),
        ] {
            let service = json!({
                "spec": { "type": kind, "ports": [{ "port": 9094, "nodePort": 30001 }] },
                "status": { "loadBalancer": { "ingress": ingress } },
            });
            assert_eq!(external_address(&service, host).as_deref(), expected, "{service}");
        }
    }
}
