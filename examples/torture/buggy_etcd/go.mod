module quorate/buggy_etcd

go 1.27.0
