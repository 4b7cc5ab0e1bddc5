//! Work queues.

pub use protocol::levels::{QUEUE_EXTENSIONS_LEVEL, QUEUES_LEVEL};
pub use server_core::queue::{
    DEAD_RANGES_MAX, DELAY_MS_MAX, DeliveryReceipt, Disposition, Holder, InitialOffset, LOCK_MS,
    PartitionQueues, QUEUE_SETTINGS, QueueSetting, QueueSettings, SettingChanges, SettingType,
    UNFINISHED_MAX, names,
};
