//! Parses the `name=value` argument of `--set`.

use cli::exit::Exit;
use cli::failure::Failure;
use server_core::config::plain_value;
use std::collections::BTreeMap;
use std::str::FromStr;

/// A setting and its value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Setting {
    /// The name of the setting.
    pub(super) name: String,
    /// The value of the setting, which may be empty and may contain `=`. Units are already
    /// converted.
    pub(super) value: String,
}

impl FromStr for Setting {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once('=') {
            Some((name, value)) if !name.is_empty() => {
                Ok(Self { name: name.to_owned(), value: plain_value(name, value) })
            }
            Some(_) | None => Err(format!("{text:?} is not NAME=VALUE")),
        }
    }
}

/// Returns the values by name. Fails if a setting has two, of which one would be ignored.
pub(super) fn by_name(settings: Vec<Setting>) -> Result<BTreeMap<String, String>, Failure> {
    let mut values = BTreeMap::new();
    for Setting { name, value } in settings {
        if values.get(&name).is_some_and(|earlier| *earlier != value) {
            return Err(Failure::new(Exit::Usage, format!("{name} is specified twice")));
        }
        values.insert(name, value);
    }
    Ok(values)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_may_hold_an_equals_sign() {
        let setting: Setting = "a=b=c".parse().unwrap();
        assert_eq!((setting.name.as_str(), setting.value.as_str()), ("a", "b=c"));
        assert!("=b".parse::<Setting>().is_err());
        assert!("b".parse::<Setting>().is_err());
    }

    #[test]
    fn a_setting_cannot_have_two_values() {
        let parse = |texts: [&str; 2]| by_name(texts.map(|it| it.parse().unwrap()).into());
        assert_eq!(parse(["a=1", "b=2"]).unwrap().len(), 2);
        assert_eq!(parse(["a=1", "a=1"]).unwrap().len(), 1);
        assert!(parse(["a=1", "a=2"]).is_err());
    }
}
