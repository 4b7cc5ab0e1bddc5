//! Reads and replaces the metadata log of a stopped node, even if it cannot be opened.

use raft::{EntryKind, Index, Member, Position, Term};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use server_broker::standing::Halt;
use server_core::metadata::{Command, Image, METADATA_GROUP};
use std::io::{self, Write};
use std::path::Path;
use storage::damage::Hole;
use storage::{Remains, State, Store, StoredEntry, Table, codec, private};

/// The audit file of recoveries, in the data directory.
pub(super) const RECOVERIES_FILE: &str = "recovered.jsonl";
/// The row whose presence commits a [`Replacement`], and the prefix of the rows with its image.
const REPLACEMENT_KEY: &[u8] = b"recovered-log";
const IMAGE_PREFIX: &[u8] = b"recovered-image/";
/// The bytes of the image in one row. The rest of the limit is left for the key.
const CHUNK_BYTES: usize = State::ROW_BYTES_MAX - 64;

/// The contents of a metadata log.
#[derive(Default)]
pub(super) struct Contents {
    /// The state after the last entry that no lost command precedes.
    pub(super) image: Image,
    pub(super) last: Option<Position>,
    /// The intact commands after the first lost one, or `None` if no command is lost.
    pub(super) after_loss: Option<Vec<bytes::Bytes>>,
    pub(super) damage: Option<String>,
    /// The latest term in the log or in its vote.
    pub(super) term: Term,
    /// The voters, unless the log is damaged.
    pub(super) voters: Vec<Member>,
}

impl Contents {
    pub(super) fn read(store: &Store) -> io::Result<Self> {
        // An interrupted recovery may have removed the log without creating the new one.
        finish_replacement(store)?;
        let mut contents = Self::default();
        // Called for its side effect: it repairs the headers that can be reconstructed from the
        // files.
        store.damage(METADATA_GROUP)?;
        let log = match store.log(METADATA_GROUP) {
            Ok(log) => Some(log),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                contents.damage = Some(error.to_string());
                None
            }
            Err(error) => return Err(error),
        };
        contents.restore_checkpoint(store)?;
        // Read the whole log to find all damage, but keep only the entries after the checkpoint,
        // whose number the checkpoint interval limits.
        let is_kept = |it: &StoredEntry| it.header.position.index >= contents.next_index();
        let entries = store.intact_entries(METADATA_GROUP, Index::ZERO..Index::new(u64::MAX));
        let entries: Vec<_> =
            entries.filter(|it| it.as_ref().map_or(true, is_kept)).collect::<Result<_, _>>()?;
        let damage = store.damage(METADATA_GROUP)?;
        if !damage.is_empty() {
            contents.damage = Some(damage.to_string());
        }
        // Skip entries of earlier terms, which a crash can leave behind a snapshot that was just
        // installed.
        let checkpoint_term = contents.term;
        for entry in entries.into_iter().filter(|it| it.header.position.term >= checkpoint_term) {
            contents.bridge(&damage.holes, entry.header.position.index)?;
            let command = (entry.header.kind == EntryKind::Command).then_some(entry.payload);
            contents.add(entry.header.position, command)?;
        }
        // The loop has not accounted for the lost entries after the last intact one.
        let last =
            store.outline(METADATA_GROUP)?.last().filter(|position| position.term >= contents.term);
        let ends = damage.holes.iter().map(|hole| hole.entries.end);
        let ends = ends.chain(damage.tail.iter().map(|tail| tail.from.next()));
        let ends = ends.chain(last.map(|last| last.index.next()));
        contents.bridge(&damage.holes, ends.fold(Index::ZERO, Index::max))?;
        if let Some(log) = log.filter(|_| contents.damage.is_none()) {
            contents.voters = raft::read_membership(&log)?.voters.into_iter().collect();
            let voted = raft::read_vote(&log)?.map_or(Term::ZERO, |vote| vote.term);
            contents.term = contents.term.max(voted);
        }
        Ok(contents)
    }

    fn restore_checkpoint(&mut self, store: &Store) -> io::Result<()> {
        let rows = Remains::of(store.state(), METADATA_GROUP);
        let newest = rows
            .checkpoints()?
            .into_iter()
            .rev()
            .find_map(|position| rows.checkpoint(position).transpose());
        if let Some(checkpoint) = newest.transpose()? {
            self.image = Image::decode(&raft::machine_state(&checkpoint)?)?;
            self.last = raft::checkpoint_position(&checkpoint)?;
            self.term = self.last.map_or(Term::ZERO, |last| last.term);
        }
        Ok(())
    }

    fn next_index(&self) -> Index {
        self.last.map_or(Index::ZERO, |last| last.index.next())
    }

    fn add(&mut self, position: Position, command: Option<bytes::Bytes>) -> io::Result<()> {
        self.term = position.term;
        if let Some(later) = &mut self.after_loss {
            later.extend(command);
            return Ok(());
        }
        if let Some(command) = command {
            // A command that the cluster rejected fails here too, and has no effect.
            self.image.apply_entry(&command, |_| Ok(()))?.ok();
        }
        self.last = Some(position);
        Ok(())
    }

    /// Accounts for the missing entries below `end`. An entry is not lost if its header shows that
    /// it held no command, or that it held `ReserveProducerIds`, the only command without fields.
    fn bridge(&mut self, holes: &[Hole], end: Index) -> io::Result<()> {
        while self.after_loss.is_none() && self.next_index() < end {
            let index = self.next_index();
            let reservation = codec::encode(&Command::ReserveProducerIds);
            let header = holes
                .iter()
                .filter_map(|hole| hole.header)
                .find(|header| header.position.index == index);
            match header {
                Some(header) if header.kind != EntryKind::Command => {
                    self.add(header.position, None)?;
                }
                Some(header) if usize::try_from(header.payload_len) == Ok(reservation.len()) => {
                    self.add(header.position, Some(reservation.into()))?;
                }
                Some(_) | None => {
                    self.after_loss = Some(Vec::new());
                    self.damage.get_or_insert_with(|| format!("entry {index} is missing"));
                }
            }
        }
        Ok(())
    }
}

/// A new log that consists of one checkpoint.
#[derive(Serialize, Deserialize)]
pub(super) struct Replacement {
    pub(super) voter: Member,
    pub(super) at: Position,
}

impl Replacement {
    /// Replaces the log. The image is durable before the old log is removed, so that
    /// [`finish_replacement`] can continue after a crash.
    pub(super) fn install(&self, store: &Store, image: &Image) -> io::Result<()> {
        let state = store.state();
        // An interrupted attempt may have left more chunks than this image overwrites.
        delete_image(state)?;
        for (number, chunk) in (0_u32..).zip(image.encode().chunks(CHUNK_BYTES)) {
            state.put(Table::Node, &[IMAGE_PREFIX, &number.to_be_bytes()].concat(), chunk)?;
        }
        // Write this row last. The state store keeps the order of writes, so the row's presence
        // proves that all chunks are stored.
        state.put(Table::Node, REPLACEMENT_KEY, &codec::encode(self))?;
        state.durable_flush()?;
        finish_replacement(store)
    }
}

/// Completes a recovery of the metadata, if one was begun.
pub(crate) fn finish_replacement(store: &Store) -> io::Result<()> {
    let state = store.state();
    let Some(row) = state.get(Table::Node, REPLACEMENT_KEY)? else { return Ok(()) };
    let Replacement { voter, at } = codec::decode(&row)?;
    let image = state.scan(Table::Node, IMAGE_PREFIX)?.into_iter().flat_map(|(_, chunk)| chunk);
    store.remove(METADATA_GROUP)?;
    raft::start_from(
        &store.named_log(METADATA_GROUP, "the metadata")?,
        voter,
        at,
        image.collect(),
    )?;
    Halt::clear(state)?;
    // Delete the row before the image, or a crash could repeat the replacement with a partial
    // image.
    state.delete(Table::Node, REPLACEMENT_KEY)?;
    delete_image(state)?;
    state.durable_flush()
}

fn delete_image(state: &State) -> io::Result<()> {
    let rows = state.scan(Table::Node, IMAGE_PREFIX)?;
    rows.iter().try_for_each(|(key, _)| state.delete(Table::Node, key))
}

/// Appends a pending recovery to the audit file: the lost brokers, and the state of the survivors.
pub fn record_recovery(dir: &Path, lost: &[u64], state: &Value) -> io::Result<()> {
    let line = json!({ "at": jiff::Timestamp::now().to_string(), "lost": lost, "had": state });
    let mut file =
        private::file_options().create(true).append(true).open(dir.join(RECOVERIES_FILE))?;
    writeln!(file, "{line}").and_then(|()| file.sync_all())
}
