package main

import (
	"context"
	"net/http"
)

// deleteLogs deletes the logs of a cell, so that their data does not burden the next cell on the same cluster.
// etcd keeps its keys, because deleting them would only add revisions.
func deleteLogs(system System, logs int) (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), adminPatience)
	defer cancel()
	switch system := system.(type) {
	case *ottla:
		err = system.call(ctx, http.MethodDelete, system.nodes[0], "", "", nil, nil)
	case *kafka:
		_, err = system.admin.DeleteTopic(ctx, system.topic)
	case *natsStreams:
		for log := 0; log < logs && err == nil; log++ {
			err = system.door(log).DeleteStream(ctx, system.stream(log))
		}
	case *rabbit:
		for log := range logs {
			channel, err := system.doors[log].open(system.nodes)
			if err != nil {
				return err
			}
			if _, err := channel.QueueDelete(system.queue(log), false, false, false); err != nil {
				return err
			}
		}
	}
	return err
}
