"""Topics under Kafka's clients, faults and long loads."""
