"""A Quix Streams application that numbers the records of each key, exactly once. Run: quix_counter.py BROKERS STATE"""

import sys

from quixstreams import Application


def count(value, state):
    state.set("count", state.get("count", 0) + 1)
    return {"number": value, "count": state.get("count")}


if __name__ == "__main__":
    brokers, directory = sys.argv[1:]
    application = Application(
        brokers,
        consumer_group="counter",
        auto_offset_reset="earliest",
        processing_guarantee="exactly-once",
        commit_interval=0.5,
        state_dir=directory,
        consumer_extra_config={"session.timeout.ms": 10_000},
    )
    application.dataframe(application.topic("numbers")).apply(count, stateful=True).to_topic(application.topic("counts"))
    application.run()
