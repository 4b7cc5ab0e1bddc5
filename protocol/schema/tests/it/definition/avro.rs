//! The rules and the identity of Avro schemas.

use super::{assert_identities, assert_rejected, assert_verdicts, findings, parse, reference};
use schema::Format::Avro;

fn order(fields: &str) -> String {
    format!(r#"{{"type":"record","name":"Order","namespace":"shop","fields":[{fields}]}}"#)
}

#[test]
fn types_resolve_as_the_specification_says() {
    let table = "
'long' | 'int' |
'float' | 'long' |
'double' | 'float' |
'bytes' | 'string' |
'string' | 'bytes' |
'int' | 'long' | TYPE_MISMATCH $
'long' | {'type':'int','logicalType':'date'} |
['null','long'] | 'int' |
'long' | ['int','long'] |
'int' | ['null','int'] | TYPE_MISMATCH $
['null','int'] | ['int','string'] | MISSING_UNION_BRANCH $
{'type':'array','items':'int'} | {'type':'array','items':'long'} | TYPE_MISMATCH $[]
{'type':'map','values':'int'} | {'type':'map','values':'long'} | TYPE_MISMATCH $.*
{'type':'map','values':'int'} | {'type':'array','items':'int'} | TYPE_MISMATCH $
{'type':'fixed','name':'F','size':1} | {'type':'fixed','name':'F','size':2} | FIXED_SIZE_MISMATCH F
{'type':'fixed','name':'F','size':1} | {'type':'fixed','name':'G','size':1} | NAME_MISMATCH F
{'type':'fixed','name':'a.F','size':1} | {'type':'fixed','name':'b.F','size':1} |
[{'type':'fixed','name':'a.F','size':1,'aliases':['G']}] | {'type':'fixed','name':'a.G','size':1} |
[{'type':'fixed','name':'a.F','size':1},{'type':'fixed','name':'b.F','size':2}] | {'type':'fixed','name':'b.F','size':2} |
{'type':'enum','name':'E','symbols':['B','A']} | {'type':'enum','name':'E','symbols':['A']} |
{'type':'enum','name':'E','symbols':['B']} | {'type':'enum','name':'E','symbols':['A']} | MISSING_ENUM_SYMBOLS E
{'type':'enum','name':'E','symbols':['B'],'default':'B'} | {'type':'enum','name':'E','symbols':['A']} |
";
    assert_verdicts(Avro, str::to_owned, table);
}

#[test]
fn fields_match_by_name_or_alias() {
    let table = "
| {'name':'a','type':'int'} |
{'name':'a','type':['null','int']} | | READER_FIELD_MISSING_DEFAULT_VALUE Order.a
{'name':'a','type':['null','int'],'default':null} | |
{'name':'a','type':['null','int'],'default':1} | |
{'name':'a','type':'string','default':null} | | READER_FIELD_MISSING_DEFAULT_VALUE Order.a
{'name':'a','type':'int','default':3000000000} | | READER_FIELD_MISSING_DEFAULT_VALUE Order.a
{'name':'a','type':{'type':'array','items':'int'},'default':['1']} | | READER_FIELD_MISSING_DEFAULT_VALUE Order.a
{'name':'a','type':{'type':'enum','name':'E','symbols':['A']},'default':'B'} | | READER_FIELD_MISSING_DEFAULT_VALUE Order.a
{'name':'a','type':'Order','default':{}} | | READER_FIELD_MISSING_DEFAULT_VALUE Order.a
{'name':'b','type':'int','aliases':['a']} | {'name':'a','type':'int'} |
{'name':'a','type':'int'} | {'name':'b','type':'int','aliases':['a']} | READER_FIELD_MISSING_DEFAULT_VALUE Order.a
{'name':'next','type':['null','Order']},{'name':'a','type':'int'}
    | {'name':'next','type':['null','Order']},{'name':'a','type':'long'} | TYPE_MISMATCH Order.a
";
    assert_verdicts(Avro, order, table);
}

#[test]
fn a_change_in_a_reference_is_reported_at_its_field() {
    let [reader, writer] = ["int", "double"].map(|kind| {
        let line =
            order(&format!(r#"{{"name":"price","type":"{kind}"}}"#)).replace("Order", "Line");
        let text = order(r#"{"name":"lines","type":["null",{"type":"array","items":"Line"}]}"#);
        parse(Avro, &text, &[reference("shop.Line", &line)])
    });
    assert_eq!(findings(&reader, &writer), "TYPE_MISMATCH Order.lines[].price");
}

#[test]
fn names_and_defaults_of_real_writers_are_accepted() {
    let text = order(
        r#"{"name":"a","type":["null","int"],"default":0},{"name":"b","type":"bytes","default":null}"#,
    );
    parse(Avro, &text.replace("shop", "my-server.1st.orders"), &[]);
}

#[test]
fn spelling_is_not_part_of_the_identity() {
    let table = "
'type':'string' | 'type': {'type': 'string'} | same
'type':'int','default':1 | 'default':1,'type':'int','order':'ascending','aliases':[] | same
'type':'double','default':1 | 'type':'double','default':1.0 | same
'type':['null','Order'] | 'type':['null',{'type':'shop.Order'}] | same
'type':{'type':'fixed','name':'F','size':1,'aliases':['G']}
    | 'type':{'type':'fixed','name':'shop.F','size':1,'aliases':['shop.G']} | same
'type':{'type':'fixed','name':'x.F','size':1} | 'type':{'type':'fixed','name':'F','namespace':'x','size':1} | same
'type':{'type':'fixed','name':'F','size':1} | 'type':{'type':'fixed','name':'F','namespace':'','size':1} | different
'type':'int','default':1 | 'type':'int','default':2 | different
'type':'int','doc':'a' | 'type':'int','doc':'b' | different
'type':'int' | 'type':{'type':'int','logicalType':'date'} | different
'type':['null','int'] | 'type':['int','null'] | different
";
    assert_identities(Avro, |cell| order(&format!(r#"{{"name":"a",{cell}}}"#)), table);
}

#[test]
fn invalid_schemas_are_rejected() {
    let table = "
{ | not valid JSON
7 | 7 is not a type
'Money' | Money is not defined
{'type':'array'} | 'items'
['int',{'type':'int','logicalType':'date'}] | int twice
[['int']] | another union
{'type':'record','fields':[]} | no name
{'type':'record','name':'R'} | 'fields'
{'type':'record','name':'R','fields':[{'name':'a','type':'int'},{'name':'a','type':'int'}]} | R.a is defined twice
{'type':'record','name':'R','fields':[{'name':'a','type':{'type':'fixed','name':'R','size':1}}]} | R is defined twice
{'type':'fixed','name':'F','size':-1} | 'size'
{'type':'enum','name':'E','symbols':['A','A']} | symbol
{'type':'enum','name':'E','symbols':['A'],'default':'B'} | not one of its symbols
";
    assert_rejected(Avro, table);
}
