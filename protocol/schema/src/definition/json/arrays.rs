//! The rules for items. The positions of a tuple follow the same content models as the properties
//! of an object.

use super::compare::{Comparison, Mode, Outcome};
use super::graph::{Contains, Node, NodeId};
use super::unevaluated::Members;
use super::writer::Writer;
use crate::definition::report::Path;

impl<'a> Comparison<'a, '_> {
    pub(super) fn check_array(&mut self, id: NodeId, writer: &Writer<'a>, mode: &Mode) -> Outcome {
        let reader = self.reader.get(id);
        if reader.has_unique_items && !writer.parts().any(|part| part.has_unique_items) {
            self.fail(
                mode,
                "UNIQUE_ITEMS_ADDED",
                "the reader requires unique items, but the writer does not",
            )?;
        }
        self.check_items(reader, writer, mode)?;
        reader.contains.map_or(Ok(()), |contains| self.check_contains(contains, writer, mode))?;
        self.check_unevaluated(Members::Items, id, writer, mode)
    }

    fn check_items(&mut self, reader: &Node, writer: &Writer<'a>, mode: &Mode) -> Outcome {
        let declared = writer.parts().map(|part| part.prefix_items.len()).max().unwrap_or(0);
        // The index `rest` represents all items beyond the longer of the two tuples.
        let rest = declared.max(reader.prefix_items.len());
        for index in 0..=rest {
            let schema = reader.item(index);
            let written = self.written(writer.parts().map(|part| part.item(index)))?;
            if self.accepts(schema, &written)? {
                continue;
            }
            let mode = &if index == rest {
                mode.at(Path::any_item)
            } else {
                mode.at(|path| path.item(index))
            };
            if schema == NodeId::NOTHING && index >= declared {
                self.fail(
                    mode,
                    "ADDITIONAL_ITEMS_REMOVED",
                    "the reader allows no additional items, but the writer does",
                )?;
            } else if schema == NodeId::NOTHING {
                let message =
                    "the reader lacks this item of the writer, and allows no additional ones";
                self.fail(mode, "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL", message)?;
            } else if (declared..rest).contains(&index) && written.parts().next().is_none() {
                let message = "the reader adds this item, but the writer allows it with any value";
                self.fail(mode, "ITEM_ADDED_TO_OPEN_CONTENT_MODEL", message)?;
            } else {
                self.check(schema, &written, mode)?;
            }
        }
        Ok(())
    }

    fn check_contains(&mut self, reader: Contains, writer: &Writer<'a>, mode: &Mode) -> Outcome {
        for written in writer.parts().filter_map(|part| part.contains) {
            // If the reader has a maximum, the two schemas must be equivalent, because a wider one
            // matches more items and could exceed the maximum.
            if reader.min <= written.min
                && reader.max >= written.max
                && self.is_wider(reader.schema, written.schema)?
                && (reader.max.is_infinite() || self.is_narrower(reader.schema, written.schema)?)
            {
                return Ok(());
            }
        }
        self.fail(
            mode,
            "CONTAINS_NARROWED",
            "the reader's \"contains\" rejects arrays that the writer allows",
        )
    }
}
