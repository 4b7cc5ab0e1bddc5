//! The data of the tour: one record per word of a book, and the check that the records read back
//! match the book.

use client::consumer::Record;
use std::collections::BTreeMap;

/// Lewis Carroll, *Alice's Adventures in Wonderland*, from its first chapter to its last.
const TEXT: &str = include_str!("../../../../examples/data/wonderland.txt");
/// The prefix of each chapter heading.
const CHAPTER: &str = "CHAPTER ";

/// One word of the book, which becomes one record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Word {
    /// The record's key: the number of its chapter, as the book writes it.
    pub(super) chapter: &'static str,
    /// The record's value: the word and its trailing whitespace.
    pub(super) text: &'static str,
}

/// Returns all words with the chapters interleaved, as if each chapter had its own concurrent
/// writer: the first word of every chapter, then the second, and so on.
pub(super) fn words() -> Vec<Word> {
    let mut chapters: Vec<_> =
        chapters().map(|(chapter, text)| (chapter, split_words(text))).collect();
    let mut interleaved = Vec::new();
    loop {
        let previous_len = interleaved.len();
        for (chapter, words) in &mut chapters {
            interleaved.extend(words.next().map(|text| Word { chapter, text }));
        }
        if interleaved.len() == previous_len {
            return interleaved;
        }
    }
}

/// Returns the number of chapters.
pub(super) fn chapter_count() -> usize {
    chapters().count()
}

/// Returns the number and the text of each chapter.
fn chapters() -> impl Iterator<Item = (&'static str, &'static str)> {
    let starts = TEXT.match_indices(CHAPTER).map(|(start, _)| start);
    let ends = starts.clone().skip(1).chain([TEXT.len()]);
    starts.zip(ends).filter_map(|(start, end)| {
        let text = TEXT.get(start..end)?;
        Some((text.strip_prefix(CHAPTER)?.split_whitespace().next()?, text))
    })
}

/// Splits a text into words that keep their trailing whitespace, so that concatenating them
/// restores the text.
fn split_words(mut text: &'static str) -> impl Iterator<Item = &'static str> {
    std::iter::from_fn(move || {
        let word = text.find(char::is_whitespace).unwrap_or(text.len());
        let (_, rest) = text.split_at(word);
        let whitespace =
            rest.find(|character: char| !character.is_whitespace()).unwrap_or(rest.len());
        let (word, rest) = text.split_at(word + whitespace);
        text = rest;
        (!word.is_empty()).then_some(word)
    })
}

/// Reassembles the book from the records, and returns the first difference from what was written as
/// an error.
pub(super) fn compare(written: &[Word], read: &[Record]) -> Result<(), String> {
    let mut ends: BTreeMap<u32, u64> = BTreeMap::new();
    for record in read {
        let partition = record.partition().0;
        let offset = record.offset;
        let end = ends.entry(partition).or_default();
        if offset != *end {
            return Err(format!("partition {partition}: got offset {offset}, expected {end}"));
        }
        *end += 1;
    }
    let expected = by_chapter(written.iter().map(|word| (word.chapter.into(), word.text.into())));
    let actual = by_chapter(read.iter().map(|record| (record.key_text(), record.text())));
    for (chapter, words) in &expected {
        let received = actual.get(chapter).map_or(&[][..], Vec::as_slice);
        let matching = words.iter().zip(received).take_while(|(a, b)| a == b).count();
        if matching < words.len() || matching < received.len() {
            return Err(format!(
                "chapter {chapter}: {} words were written, {} were read; word {} is {:?}, not {:?}",
                words.len(),
                received.len(),
                matching + 1,
                received.get(matching),
                words.get(matching),
            ));
        }
    }
    match actual.keys().find(|chapter| !expected.contains_key(*chapter)) {
        Some(chapter) => Err(format!("chapter {chapter:?} was never written")),
        None => Ok(()),
    }
}

type Text<'a> = std::borrow::Cow<'a, str>;

fn by_chapter<'a>(
    records: impl Iterator<Item = (Text<'a>, Text<'a>)>,
) -> BTreeMap<Text<'a>, Vec<Text<'a>>> {
    let mut chapters: BTreeMap<Text<'a>, Vec<Text<'a>>> = BTreeMap::new();
    for (chapter, text) in records {
        chapters.entry(chapter).or_default().push(text);
    }
    chapters
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::{PartitionId, TopicName, TopicPartition};
    use std::sync::Arc;

    /// Returns the records that a correct cluster would return, all in one partition.
    fn read_back(words: &[Word]) -> Vec<Record> {
        let at = TopicPartition::new(TopicName::new("t").unwrap(), PartitionId(0));
        let at = Arc::new(at);
        let record = |(offset, word): (u64, &Word)| Record {
            at: Arc::clone(&at),
            offset,
            timestamp: 0,
            key: Some(word.chapter.into()),
            value: Some(word.text.into()),
            headers: Vec::new(),
        };
        (0..).zip(words).map(record).collect()
    }

    #[test]
    fn the_word_list_reconstructs_every_chapter() {
        let words = words();
        let chapters: BTreeMap<&str, String> =
            words.iter().fold(BTreeMap::new(), |mut texts, word| {
                texts.entry(word.chapter).or_insert_with(String::new).push_str(word.text);
                texts
            });
        assert_eq!((chapters.len(), chapter_count()), (12, 12));
        for (chapter, text) in super::chapters() {
            assert_eq!(chapters[chapter], text);
        }
        assert_eq!(words.len(), TEXT.split_whitespace().count());
    }

    #[test]
    fn lost_duplicated_changed_or_reordered_records_are_detected() {
        let words = words();
        assert_eq!(compare(&words, &read_back(&words)), Ok(()));
        let error_after = |change: fn(&mut Vec<Word>)| {
            let mut changed = words.clone();
            change(&mut changed);
            compare(&words, &read_back(&changed)).unwrap_err()
        };
        assert!(error_after(|words| words.truncate(100)).starts_with("chapter "));
        assert!(error_after(|words| words.insert(100, words[100])).starts_with("chapter "));
        assert!(error_after(|words| words.swap(100, 112)).starts_with("chapter "));
        assert!(error_after(|words| words[100].text = "Bob ").contains("\"Bob \""));
        assert!(error_after(|words| words[100].chapter = "XIII").starts_with("chapter "));
        let extra = |words: &mut Vec<Word>| words.push(Word { chapter: "XIII", text: "" });
        assert_eq!(error_after(extra), "chapter \"XIII\" was never written");
        let mut gap = read_back(&words);
        gap[7].offset = 8;
        assert_eq!(compare(&words, &gap).unwrap_err(), "partition 0: got offset 8, expected 7");
    }
}
