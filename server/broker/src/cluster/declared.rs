//! A topic's settings as Kafka reports them: in the spelling in which they were declared, and with
//! the source of each value.

use protocol::api::SettingView;
use server_core::metadata::Settings;

/// Where the value of a setting comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SettingSource {
    /// Nobody has set it.
    BuiltIn,
    /// The topic took it from `new-topic-settings`.
    Cluster,
    /// It was set on the topic or group.
    Own,
}

/// A setting with its declared text as the value.
#[derive(Debug, Clone)]
pub struct DeclaredSetting {
    /// The setting.
    pub view: SettingView,
    /// The source of its value.
    pub source: SettingSource,
}

impl From<SettingView> for DeclaredSetting {
    fn from(view: SettingView) -> Self {
        let source = if view.is_default { SettingSource::BuiltIn } else { SettingSource::Own };
        Self { view, source }
    }
}

/// Applies the notes of `settings` to their `views`, and adds the settings that have no effect.
pub(crate) fn as_declared(settings: &Settings, views: Vec<SettingView>) -> Vec<DeclaredSetting> {
    let mut rows: Vec<DeclaredSetting> = views.into_iter().map(DeclaredSetting::from).collect();
    for row in rows.iter_mut().filter(|row| settings.is_inherited(&row.view.name)) {
        row.source = SettingSource::Cluster;
    }
    for (name, text) in settings.given() {
        match rows.iter_mut().find(|row| row.view.name == name) {
            Some(row) => text.clone_into(&mut row.view.value),
            None => rows.push(DeclaredSetting::from(SettingView {
                name: name.to_owned(),
                value: text.to_owned(),
                default: String::new(),
                is_default: false,
                documentation: "A setting of Kafka that has no effect in Ottla.".to_owned(),
            })),
        }
    }
    rows
}
