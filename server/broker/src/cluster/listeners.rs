//! Matches the Kafka listeners of brokers while a rolling restart changes their names.
//!
//! A broker registers a renamed listener under its former name too, for as long as another broker
//! is configured with that name. Versions that only look up names thus find it as well. A second
//! entry, whose name ends in [`ALIAS_MARK`], tells such an *alias* from a configured listener.
//!
//! Only a configured name keeps an alias alive, so all aliases disappear when the brokers agree. A
//! listener without a counterpart gets no address, because one in another network would not work.

use super::Cluster;
use raft::NodeId;
use server_core::metadata::{Image, Listeners};

/// No configured name has this suffix, because a name cannot contain a space.
pub const ALIAS_MARK: &str = " (alias)";

impl Cluster {
    /// Returns the address of `broker` for the clients of this node's listener `name`.
    pub fn kafka_address<'a>(
        &self,
        image: &'a Image,
        name: &str,
        broker: NodeId,
    ) -> Option<&'a str> {
        let theirs = image.listeners_of(broker)?;
        // Pass the configured address, which finds the listener's former name even before this node
        // has registered again.
        let own = image.listeners_of(self.node()).zip(self.startup.listeners.get(name));
        counterpart(name, own, theirs).map(String::as_str)
    }

    /// Returns the advertised addresses of this node's listeners, without aliases.
    pub fn kafka_listeners(&self) -> &Listeners {
        &self.startup.listeners
    }

    /// Returns the listeners and aliases that the metadata should have for this node.
    pub fn listeners_to_register(&self, image: &Image) -> Listeners {
        let config = self.live.current();
        let order: Vec<&str> = config.kafka.iter().map(|it| it.name.as_str()).collect();
        registration(image, self.node(), &self.startup.listeners, &order)
    }
}

/// Adds the aliases that `broker` needs to its `listeners`. `order` has their names as configured;
/// without it, only former names are added.
pub fn registration(
    image: &Image,
    broker: NodeId,
    listeners: &Listeners,
    order: &[&str],
) -> Listeners {
    let others = image.brokers().filter(|other| other.id != broker);
    let others: Vec<&Listeners> = others.filter_map(|other| image.listeners_of(other.id)).collect();
    with_aliases(listeners, order, image.listeners_of(broker).unwrap_or(&Listeners::new()), &others)
}

/// Returns the registered listeners without the aliases.
pub fn configured(registered: &Listeners) -> Listeners {
    let mut listeners = registered.clone();
    listeners.retain(|name, _| {
        !name.ends_with(ALIAS_MARK) && !registered.contains_key(&format!("{name}{ALIAS_MARK}"))
    });
    listeners
}

/// Returns the address in `theirs` for a client of the listener `name`. `own` has the registration
/// of the client's broker, and the address of that listener.
pub fn counterpart<'a>(
    name: &str,
    own: Option<(&Listeners, &String)>,
    theirs: &'a Listeners,
) -> Option<&'a String> {
    theirs.get(name).or_else(|| {
        let (registered, address) = own?;
        registered.iter().filter(|(_, it)| *it == address).find_map(|(name, _)| theirs.get(name))
    })
}

/// Adds an alias for each name that only `others` are configured with, if it has a successor:
///
/// | condition | successor |
/// |---|---|
/// | A listener has the address that `previous` has for the name | That listener |
/// | The other broker has one listener, and shares no name | The most similar, or the first |
fn with_aliases(
    own: &Listeners,
    order: &[&str],
    previous: &Listeners,
    others: &[&Listeners],
) -> Listeners {
    let mut all = own.clone();
    for other in others {
        let theirs = configured(other);
        let needs_match = theirs.len() == 1 && !own.keys().any(|name| other.contains_key(name));
        for (name, their_address) in theirs {
            let former = previous.get(&name);
            let renamed = own.values().find(|address| Some(*address) == former);
            let candidates = order.iter().filter_map(|name| own.get(*name)).filter(|_| needs_match);
            let similar =
                candidates.min_by_key(|it| distance(it, former.unwrap_or(&their_address)));
            if let Some(address) = renamed.or(similar).filter(|_| !all.contains_key(&name)) {
                all.insert(format!("{name}{ALIAS_MARK}"), address.clone());
                all.insert(name, address.clone());
            }
        }
    }
    all
}

/// Returns whether two addresses differ in their hosts, and whether they differ in their ports.
fn distance(a: &str, b: &str) -> (bool, bool) {
    let [a, b] = [a, b].map(|address| address.rsplit_once(':').unwrap_or((address, "")));
    (a.0 != b.0, a.1 != b.1)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses `NAME=ADDRESS …`, in which a leading `~` makes an alias.
    fn parse(text: &str) -> Listeners {
        let mut listeners = Listeners::new();
        for (name, address) in text.split(' ').filter_map(|entry| entry.split_once('=')) {
            if let Some(name) = name.strip_prefix('~') {
                listeners.insert(format!("{name}{ALIAS_MARK}"), address.to_owned());
            }
            listeners.insert(name.trim_start_matches('~').to_owned(), address.to_owned());
        }
        listeners
    }

    #[test]
    fn a_name_of_another_broker_becomes_an_alias_only_of_its_successor() {
        for (case, previous, own, other, aliases) in [
            ("unchanged", "old=a:1", "old=a:1", "old=b:1", ""),
            ("added", "in=a:1", "in=a:1 out=x:2", "in=b:1", ""),
            ("removed", "in=a:1 out=x:2", "in=a:1", "in=b:1 out=y:2", ""),
            ("replaced", "in=a:1 out=x:2", "in=a:1 vpn=v:2", "in=b:1 out=y:2", ""),
            ("disabled", "old=a:1", "", "old=b:1", ""),
            ("renamed and added", "old=a:1", "out=x:1 in=a:1", "old=b:1", "~old=a:1"),
            ("second renamed", "in=a:1 out=x:2", "in=a:1 pub=x:2", "in=b:1 out=y:2", "~out=x:2"),
            ("both renamed", "i=a:1 o=x:2", "p=x:2 q=a:1", "i=b:1 o=y:2", "~i=a:1 ~o=x:2"),
            ("new port", "old=a:1", "out=x:1 in=a:3", "old=b:1", "~old=a:3"),
            ("new broker", "", "out=x:2 in=a:1", "old=b:1", "~old=a:1"),
            ("nothing similar", "", "in=a:3 ex=x:4", "old=b:1", "~old=a:3"),
            ("not restarted", "old=a:1", "old=a:1", "in=b:1 out=y:1 ~old=b:1", ""),
            ("matched by the other", "i=a:1 o=x:2", "i=a:1 o=x:2", "p=y:1 ~o=y:1", ""),
            ("finished", "in=a:1 ~old=a:1", "in=a:1", "in=b:1 ~old=b:1", ""),
            ("rolled back", "in=a:1 ~old=a:1", "old=a:1", "in=b:1 ~old=b:1", "~in=a:1"),
        ] {
            let expected = parse(&format!("{own} {aliases}"));
            let order: Vec<&str> = own.split([' ', '=']).step_by(2).collect();
            let (own, other) = (parse(own), parse(other));
            assert_eq!(with_aliases(&own, &order, &parse(previous), &[&other]), expected, "{case}");
            assert_eq!(configured(&expected), own, "{case}");
            // A broker registers until nothing changes, and the controller applies the rules too.
            assert_eq!(with_aliases(&own, &order, &expected, &[&other]), expected, "{case}");
            assert_eq!(with_aliases(&expected, &[], &parse(previous), &[&other]), expected);
        }
    }

    #[test]
    fn a_client_gets_only_addresses_in_its_own_network() {
        let own = parse("in=a:1 out=x:2");
        for (name, registered, theirs, expected) in [
            ("in", "in=a:1 out=x:2 ~old=a:1", "old=b:1", Some("b:1")),
            ("in", "in=a:1 out=x:2 ~old=a:1", "in=b:3 old=b:1", Some("b:3")),
            ("out", "in=a:1 out=x:2 ~old=a:1", "old=b:1", None),
            ("out", "in=a:1 out=x:2", "in=b:1 pub=y:2 ~out=y:2", Some("y:2")),
            ("in", "old=a:1", "old=b:1", Some("b:1")),
            ("out", "old=a:1", "old=b:1", None),
        ] {
            let theirs = parse(theirs);
            let found = counterpart(name, Some((&parse(registered), &own[name])), &theirs);
            assert_eq!(found.map(String::as_str), expected, "{name} of {registered}");
        }
    }
}
