//! The flags that `ottla mirror`, `promote` and `verify` share: what a move leaves behind.

use clap::{Args, ValueEnum};
use copy::TopicPattern;
use copy::mirror::{LossKind, Source};
use server_core::security::NameMapping;

#[derive(Debug, Args)]
pub(super) struct ScopeArgs {
    /// Leave out the topics whose entire name matches
    #[arg(long, value_name = "REGEX", value_parser = TopicPattern::parse)]
    exclude_topics: Option<TopicPattern>,
    /// Leave out the groups whose entire name matches
    #[arg(long, value_name = "REGEX", value_parser = TopicPattern::parse, requires = "from")]
    exclude_groups: Option<TopicPattern>,
    /// Continue although data of these kinds is not copied
    #[arg(long, value_name = "WHAT", value_delimiter = ',')]
    accept_loss: Vec<AcceptedLoss>,
    /// The --certificate-names of this cluster, which rename the certificate users in Kafka's ACLs
    /// and quotas
    #[arg(long, value_name = "RULES", requires = "from")]
    certificate_names: Option<NameMapping>,
}

/// The values of `--accept-loss`.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum AcceptedLoss {
    /// Records that only the source has
    Records,
    /// Group offsets that are hidden, different, out of range or expiring, and jobs that run again
    Offsets,
    /// Restrictions that this cluster lacks
    Acls,
    /// Contexts, settings and schemas that the registry does not support
    Schemas,
    /// Transactions that are in only some of their partitions
    Transactions,
}

impl ScopeArgs {
    pub(super) fn is_empty(&self) -> bool {
        self.exclude_topics.is_none()
            && self.exclude_groups.is_none()
            && self.accept_loss.is_empty()
            && self.certificate_names.is_none()
    }

    /// Returns the selection that results from `--topics`.
    pub(super) fn topics(&self, included: Option<&TopicPattern>) -> Option<TopicPattern> {
        TopicPattern::select(included, self.exclude_topics.as_ref())
    }

    pub(super) fn accepted(&self) -> Vec<LossKind> {
        let accepted = self.accept_loss.iter().map(|loss| match loss {
            AcceptedLoss::Records => LossKind::Records,
            AcceptedLoss::Offsets => LossKind::Offsets,
            AcceptedLoss::Acls => LossKind::Acls,
            AcceptedLoss::Schemas => LossKind::Schemas,
            AcceptedLoss::Transactions => LossKind::Transactions,
        });
        accepted.collect()
    }

    pub(super) fn apply(&self, source: Source) -> Source {
        source
            .excluding_groups(self.exclude_groups.clone())
            .with_certificate_names(self.certificate_names.clone().unwrap_or_default())
            .accepting(self.accepted())
    }
}
