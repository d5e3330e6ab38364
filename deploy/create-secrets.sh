#!/bin/sh
# Creates a private CA, a server certificate and passwords for compose.yaml and kubernetes/. Requires OpenSSL 3.
#
#   create-secrets.sh [NAMESPACE [HOST]]
#
# NAMESPACE is the Kubernetes namespace that the certificate is valid for (default: skylark), and HOST is the DNS name
# that outside clients use. The files are written to the directory "secrets" beside this script.
set -eu
namespace=${1:-skylark}
case $namespace in
  -* | *[!a-z0-9-]*)
    echo "invalid namespace '$namespace'; usage: create-secrets.sh [NAMESPACE [HOST]]" >&2
    exit 2
    ;;
esac
cd "$(dirname "$0")"
if [ -e secrets ]; then
  echo "$PWD/secrets already exists, and a cluster may depend on it; for a new certificate, run: skylark config renew $PWD/secrets" >&2
  exit 1
fi

# Containers run as another user and must be able to read the files, so only the directory is private.
umask 022
new=$(mktemp -d "$PWD/secrets.XXXXXX")
trap 'rm -rf "$new"' EXIT
cd "$new"
mkdir server

create_certificate() {
  output=$(openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes "$@" 2>&1) || {
    echo "cannot create a certificate with openssl (version 3 is required): $output" >&2
    exit 1
  }
}
names="DNS:localhost,IP:127.0.0.1,DNS:namesrv-0,DNS:namesrv-1,DNS:broker-0,DNS:broker-1,DNS:broker-2"
names="$names,DNS:*.namesrv.$namespace.svc,DNS:*.broker.$namespace.svc,DNS:front-door${2:+,DNS:$2}"
create_certificate -days 3650 -subj "/CN=Skylark CA" -keyout ca.key -out ca.pem -addext keyUsage=critical,keyCertSign,cRLSign
create_certificate -days 825 -subj /CN=skylark -keyout server/server.key -out server/server.pem \
  -CA ca.pem -CAkey ca.key -addext basicConstraints=critical,CA:FALSE -addext "subjectAltName=$names"
chmod 644 server/server.key
cp ca.pem server/

admin=$(openssl rand -hex 24)
inner=$(openssl rand -hex 24)
cat >server/security.conf <<END
authenticationEnabled=true
initAuthenticationUser={"username":"admin","password":"$admin"}
innerClientAuthenticationCredentials={"accessKey":"inner","secretKey":"$inner"}
tls.server.mode=enforcing
tls.server.certPath=/etc/skylark/server.pem
tls.server.keyPath=/etc/skylark/server.key
END
# The password of the user that Prometheus signs in as.
openssl rand -hex 24 >prometheus.password
cat >admin.env <<END
ROCKETMQ_ACCESS_KEY=admin
ROCKETMQ_SECRET_KEY=$admin
END

cd ..
mv "$new" secrets
echo "Created $PWD/secrets. The super user's password is in admin.env."
