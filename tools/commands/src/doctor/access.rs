//! Finds the resources of a secured cluster that only administrators can use.
//!
//! While a running cluster is being secured, these are the resources whose clients would be locked
//! out.

use super::{Finding, Level};
use cli::size::pluralize;
use client::{AccessRule, Client, TransactionQuery};
use copy::text::first_names;

/// The maximum number of pages of transactional ids that are examined.
const ID_PAGES_MAX: usize = 100;
/// The prefix of the ids that carry HTTP transactions, which need no ACL.
const INTERNAL_ID_PREFIX: &str = "__http-";

/// The existing resources of one type.
struct Resources {
    /// The name of the type in ACLs, which is also its flag in `ottla acl`.
    kind: &'static str,
    noun: &'static str,
    /// The operations of which a client needs at least one.
    operations: &'static [&'static str],
    names: Vec<String>,
}

/// Returns a finding for each type of resource with names that no ACL covers. A cluster without
/// users has none.
pub(super) async fn check(client: &Client) -> Vec<Finding> {
    find_uncovered(client).await.unwrap_or_else(|error| {
        let advice = "this check needs Describe on the cluster, and every group coordinator";
        vec![Finding::new("ACLs", format!("not checked: {error}")).with_advice(Level::Note, advice)]
    })
}

async fn find_uncovered(client: &Client) -> Result<Vec<Finding>, client::Error> {
    if client.users().await?.is_empty() {
        return Ok(Vec::new());
    }
    let rules = client.access_rules().await?;
    let topics = client.topics().await?.into_iter().map(|topic| topic.name).collect();
    let groups = client.groups().await?.into_iter().map(|group| group.group).collect();
    let queues = client.queues().await?.into_iter().map(|queue| queue.name).collect();
    let ids = transactional_ids(client).await?;
    let all = [
        Resources { kind: "topic", noun: "topic", operations: &["read", "write"], names: topics },
        Resources { kind: "group", noun: "consumer group", operations: &["read"], names: groups },
        Resources { kind: "group", noun: "queue", operations: &["read"], names: queues },
        Resources {
            kind: "transactional-id",
            noun: "transactional id",
            operations: &["write"],
            names: ids,
        },
    ];
    Ok(all.into_iter().filter_map(|resources| resources.finding(&rules)).collect())
}

async fn transactional_ids(client: &Client) -> Result<Vec<String>, client::Error> {
    let mut ids = Vec::new();
    let mut query = TransactionQuery::default();
    for _ in 0..ID_PAGES_MAX {
        let page = client.transactions(&query).await?;
        ids.extend(page.transactions.into_iter().map(|it| it.transactional_id));
        query.after = page.next;
        if query.after.is_none() {
            break;
        }
    }
    ids.retain(|id| !id.starts_with(INTERNAL_ID_PREFIX));
    Ok(ids)
}

impl Resources {
    fn finding(self, rules: &[AccessRule]) -> Option<Finding> {
        let Self { kind, noun, operations, mut names } = self;
        let grants = rules.iter().filter(|rule| {
            rule.permission == "allow"
                && rule.resource == kind
                && (rule.operation == "all" || operations.contains(&rule.operation.as_str()))
        });
        for rule in grants {
            names.retain(|name| !covers(rule, name));
        }
        if names.is_empty() {
            return None;
        }
        let count = pluralize(names.len(), noun);
        let found = format!("only administrators can use {count}: {}", first_names(&names));
        let operations = operations.join("|");
        let advice = format!("other clients need ottla acl allow USER {operations} --{kind} NAME");
        Some(Finding::new("ACLs", found).with_advice(Level::Note, advice))
    }
}

fn covers(rule: &AccessRule, name: &str) -> bool {
    if rule.is_prefix {
        name.starts_with(&rule.name)
    } else {
        rule.name == name || rule.name == "*"
    }
}
