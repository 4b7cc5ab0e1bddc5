apiVersion: v2
name: ottla
description: A replicated event log for Kafka and HTTP clients
type: application
version: 0.8.0
appVersion: 0.8.0
kubeVersion: ">=1.28.0-0"
keywords: [kafka, event-log, queue]
