//! Sorts the declarations whose order does not matter. Messages keep their order, because records
//! name them by index, and so do enum values, because the first one is the default.

use super::link::oneof_index;
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
};
use std::collections::BTreeSet;

/// Java's clients and Karapace print the oneofs of a message after its other fields.
pub(super) fn move_oneofs_last(message: &mut DescriptorProto) {
    message.field.sort_by_key(oneof_index);
    message.nested_type.iter_mut().for_each(move_oneofs_last);
}

pub(super) fn normalize(file: &mut FileDescriptorProto) {
    let public: BTreeSet<i32> = file.public_dependency.drain(..).collect();
    let imports = file.dependency.drain(..).zip(0..);
    let imports: BTreeSet<_> =
        imports.map(|(path, index)| (path, public.contains(&index))).collect();
    for ((path, is_public), index) in imports.into_iter().zip(0..) {
        file.dependency.push(path);
        file.public_dependency.extend(is_public.then_some(index));
    }
    file.service.sort_by(|left, right| left.name.cmp(&right.name));
    sort_fields(&mut file.extension);
    sort_enums(&mut file.enum_type);
    file.message_type.iter_mut().for_each(normalize_message);
}

fn normalize_message(message: &mut DescriptorProto) {
    sort_fields(&mut message.field);
    sort_fields(&mut message.extension);
    sort_enums(&mut message.enum_type);
    message.reserved_name.sort();
    message.reserved_range.sort_by_key(|range| range.start);
    message.reserved_range.dedup_by(|next, range| {
        let is_adjacent = next.start == range.end;
        range.end = if is_adjacent { next.end } else { range.end };
        is_adjacent
    });
    message.extension_range.sort_by_key(|range| range.start);
    message.nested_type.iter_mut().for_each(normalize_message);
}

fn sort_fields(fields: &mut [FieldDescriptorProto]) {
    fields
        .sort_by(|left, right| (&left.extendee, left.number).cmp(&(&right.extendee, right.number)));
}

fn sort_enums(enums: &mut [EnumDescriptorProto]) {
    enums.sort_by(|left, right| left.name.cmp(&right.name));
    for item in enums {
        item.reserved_name.sort();
        item.reserved_range.sort_by_key(|range| range.start);
        // The ranges of an enum include their end.
        item.reserved_range.dedup_by(|next, range| {
            let is_adjacent = next.start().checked_sub(1) == range.end;
            range.end = if is_adjacent { next.end } else { range.end };
            is_adjacent
        });
    }
}
