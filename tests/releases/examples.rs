//! Compiles the example programs of earlier releases, unchanged, against the current crates.
//!
//! Each program is a module here, so nothing is linked and no code is generated for it. The
//! `walkthrough` example has a target of its own in `Cargo.toml`, because it imports from its crate
//! root.
#![allow(dead_code, reason = "the programs are only compiled")]
#![allow(clippy::duplicate_mod, reason = "each program includes the shared modules")]
#![allow(deprecated, clippy::large_futures, reason = "the programs cannot be changed")]

/// The `request` module of each release imports this type from its crate root.
mod cluster {
    pub(crate) type Outcome<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;
}

#[path = "86fdaec/examples"]
mod release_86fdaec {
    #[path = "activity.rs"]
    mod activity;
    #[path = "broadcast.rs"]
    mod broadcast;
    #[path = "embedded.rs"]
    mod embedded;
    #[path = "etl.rs"]
    mod etl;
    #[path = "notification.rs"]
    mod notification;
    #[path = "pipeline.rs"]
    mod pipeline;
    #[path = "produce.rs"]
    mod produce;
    #[path = "tail.rs"]
    mod tail;
    #[path = "word_count.rs"]
    mod word_count;
    #[path = "work_queue.rs"]
    mod work_queue;
}

#[path = "b5cbde0/examples"]
mod release_b5cbde0 {
    #[path = "activity.rs"]
    mod activity;
    #[path = "broadcast.rs"]
    mod broadcast;
    #[path = "embedded.rs"]
    mod embedded;
    #[path = "etl.rs"]
    mod etl;
    #[path = "notification.rs"]
    mod notification;
    #[path = "pipeline.rs"]
    mod pipeline;
    #[path = "produce.rs"]
    mod produce;
    #[path = "tail.rs"]
    mod tail;
    #[path = "word_count.rs"]
    mod word_count;
    #[path = "work_queue.rs"]
    mod work_queue;
}

#[path = "0ca5845a/examples"]
mod release_0ca5845a {
    #[path = "activity.rs"]
    mod activity;
    #[path = "broadcast.rs"]
    mod broadcast;
    #[path = "embedded.rs"]
    mod embedded;
    #[path = "etl.rs"]
    mod etl;
    #[path = "exactly_once.rs"]
    mod exactly_once;
    #[path = "notification.rs"]
    mod notification;
    #[path = "pipeline.rs"]
    mod pipeline;
    #[path = "produce.rs"]
    mod produce;
    #[path = "tail.rs"]
    mod tail;
    #[path = "word_count.rs"]
    mod word_count;
    #[path = "work_queue.rs"]
    mod work_queue;
}

#[path = "e3ae931c/examples"]
mod release_e3ae931c {
    #[path = "activity.rs"]
    mod activity;
    #[path = "broadcast.rs"]
    mod broadcast;
    #[path = "embedded.rs"]
    mod embedded;
    #[path = "etl.rs"]
    mod etl;
    #[path = "exactly_once.rs"]
    mod exactly_once;
    #[path = "notification.rs"]
    mod notification;
    #[path = "pipeline.rs"]
    mod pipeline;
    #[path = "produce.rs"]
    mod produce;
    #[path = "tail.rs"]
    mod tail;
    #[path = "word_count.rs"]
    mod word_count;
    #[path = "work_queue.rs"]
    mod work_queue;
}

#[path = "1acc75d7/examples"]
mod release_1acc75d7 {
    #[path = "activity.rs"]
    mod activity;
    #[path = "broadcast.rs"]
    mod broadcast;
    #[path = "embedded.rs"]
    mod embedded;
    #[path = "etl.rs"]
    mod etl;
    #[path = "exactly_once.rs"]
    mod exactly_once;
    #[path = "notification.rs"]
    mod notification;
    #[path = "pipeline.rs"]
    mod pipeline;
    #[path = "produce.rs"]
    mod produce;
    #[path = "tail.rs"]
    mod tail;
    #[path = "word_count.rs"]
    mod word_count;
    #[path = "work_queue.rs"]
    mod work_queue;
}
