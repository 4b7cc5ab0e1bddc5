"""Times each feature through each interface against a baseline, and ranks the ratios. `benches/features/run` starts it.

To add a row, add a line to `table`. Its two sides are operations: functions that take a `Trial`, prepare their input, do their work
in one `with trial.timed(…)` block, and check the result with `expect`.
"""
