# What readers of the manual already have, for pages.toml. $ROOT is the repository.
ln -s "$ROOT/docs" "$ROOT/scenarios" .

# Prints the path of a release of etcd.
release() {
    gauntlet etcd install "$1" >&2
    gauntlet etcd path "$1"
}

# Saves each complete scenario of a page as NAME.toml.
save_scenarios() {
    awk -F'"' '/^```/ { file = ""; first = ($0 == "```toml"); next }
        first && /^name = / { file = $2 ".toml" }
        { first = 0 }
        file { print > file }' "docs/$1"
}

# Puts etcdctl or etcdutl on the PATH. Their replace directives rule out `go install`.
tool() {
    mkdir "$1"
    (cd "$1" && go mod init tool && go get "go.etcd.io/etcd/$1/v3@v3.7.5" && go build "go.etcd.io/etcd/$1/v3")
    PATH=$PWD/$1:$PATH
}

# Data directories of a sound cluster, as PREFIX1 to PREFIX3.
data_dirs() {
    gauntlet run steady --store etcd@3.7.5 --for 500ms --keep-data --out sound
    for n in 1 2 3; do cp -a "sound/latest/members/m$n/data" "$1$n"; done
}

# Three members at $URLS that require client certificates: CA_FILE, CERT_FILE and KEY_FILE.
tls_cluster() {
    local new=(openssl req -x509 -newkey rsa:2048 -nodes -days 1) etcd
    "${new[@]}" -subj /CN=ca -keyout ca.key -out CA_FILE
    "${new[@]}" -subj /CN=member -keyout KEY_FILE -out CERT_FILE -CA CA_FILE -CAkey ca.key \
        -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE
    tool etcdctl
    etcd=$(release 3.7.5)
    for n in 1 2 3; do
        "$etcd" --name m$n --client-cert-auth --trusted-ca-file CA_FILE --cert-file CERT_FILE --key-file KEY_FILE \
            --{listen,advertise}-client-urls=https://127.0.0.1:${n}2379 \
            --{listen,initial-advertise}-peer-urls=http://127.0.0.1:${n}2380 \
            --initial-cluster m1=http://127.0.0.1:12380,m2=http://127.0.0.1:22380,m3=http://127.0.0.1:32380 2> m$n.log &
    done
    URLS=https://127.0.0.1:12379,https://127.0.0.1:22379,https://127.0.0.1:32379
    etcdctl --endpoints $URLS --cacert CA_FILE --cert CERT_FILE --key KEY_FILE --{dial,command}-timeout=30s put key value
}

stop_jobs() {
    jobs -p | xargs -r kill -9
    wait
}
