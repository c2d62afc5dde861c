apiVersion: v2
name: harbour
description: Everything that a chart may hold, small
version: 0.1.0
kubeVersion: ">=1.30.0-0"
