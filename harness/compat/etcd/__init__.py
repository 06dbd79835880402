"""etcd's API, beside a real etcd and under its clients."""
