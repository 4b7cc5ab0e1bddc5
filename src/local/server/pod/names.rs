//! The names of a pod's relatives. They derive from its own name, so tools may add a prefix to all.

/// The name of a pod and of the objects around it.
#[derive(Debug)]
pub(super) struct Names {
    pub(super) pod: String,
    /// The name of the `StatefulSet`.
    pub(super) set: String,
    pub(super) ordinal: u64,
    /// The full name of the headless Service, such as `ottla.default.svc.cluster.local`.
    domain: String,
    pub(super) has_ipv6: bool,
}

impl Names {
    /// `hosts` is the pod's hosts file, in which the kubelet lists each address with the full name.
    pub(super) fn parse(pod: &str, hosts: &str) -> Result<Self, String> {
        let parts = pod.rsplit_once('-');
        let parts = parts.and_then(|(set, ordinal)| Some((set, ordinal.parse::<u32>().ok()?)));
        let (set, ordinal) =
            parts.ok_or_else(|| format!("{pod:?} is not the name of a pod of a StatefulSet"))?;
        let prefix = format!("{pod}.");
        let mut domain = None;
        let mut has_ipv6 = false;
        for line in hosts.lines() {
            let mut fields = line.split_whitespace();
            if let Some((address, name)) = fields.next().zip(fields.next())
                && let Some(rest) = name.strip_prefix(&prefix)
            {
                domain.get_or_insert(rest);
                has_ipv6 |= address.contains(':');
            }
        }
        let domain = domain.ok_or_else(|| {
            format!("/etc/hosts has no full name of {pod:?}; the pod must not use hostNetwork")
        })?;
        Ok(Self {
            pod: pod.to_owned(),
            set: set.to_owned(),
            ordinal: ordinal.into(),
            domain: domain.to_owned(),
            has_ipv6,
        })
    }

    /// Returns the full name of a pod of the same `StatefulSet`.
    pub(super) fn host(&self, ordinal: u64) -> String {
        format!("{}-{ordinal}.{}", self.set, self.domain)
    }

    /// Returns the name of the `ConfigMap` that holds the roster.
    pub(super) fn roster(&self) -> String {
        format!("{}-state", self.set)
    }

    /// Returns every name by which a resolver's search list finds the Services and the pods.
    pub(super) fn http_hosts(&self) -> Vec<String> {
        let mut labels = self.domain.split('.');
        let service = labels.next().unwrap_or_default();
        let mut suffix = String::new();
        let mut hosts = Vec::new();
        loop {
            hosts.push(format!("{service}{suffix}"));
            hosts.push(format!("*.{service}{suffix}"));
            hosts.push(format!("{service}-client{suffix}"));
            let Some(label) = labels.next() else { return hosts };
            suffix = format!("{suffix}.{label}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_follow_the_pod() {
        let hosts = "# Managed.\n::1\tlocalhost\n10.0.0.7\ta-log-12.a-log.shop\ta-log-12\n";
        let names = Names::parse("a-log-12", hosts).unwrap();
        assert_eq!((names.ordinal, names.has_ipv6), (12, false));
        assert_eq!(names.host(0), "a-log-0.a-log.shop");
        assert_eq!(names.roster(), "a-log-state");
        assert_eq!(
            names.http_hosts().join(" "),
            "a-log *.a-log a-log-client a-log.shop *.a-log.shop a-log-client.shop"
        );
        let dual_stack = format!("{hosts}fd00::7\ta-log-12.a-log.shop\ta-log-12\n");
        assert!(Names::parse("a-log-12", &dual_stack).unwrap().has_ipv6);
        for other in ["a-log-1", "a-log", "log"] {
            assert!(Names::parse(other, hosts).is_err(), "{other}");
        }
    }
}
