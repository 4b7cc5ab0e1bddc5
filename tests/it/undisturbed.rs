//! The tests that need the machine for themselves. Tests start in alphabetical order, so this
//! module must stay the last one.

/// The seven nodes of the combined model use most of a core even while they wait. Beside five other
/// tests on two cores, that leaves almost nothing for their work, and their commands time out.
mod combined {
    #[tokio::test(flavor = "multi_thread")]
    async fn users_see_what_the_model_predicts() {
        Box::pin(crate::combined::run_seeds()).await;
    }
}
