#!/bin/sh
# Makes the stores in this directory with keytool, by the recipe of Kafka's manual. Their keys protect nothing.
set -eu
cd "$(dirname "$0")"
rm -f ./*.jks ./*.p12 ./*.pem
store="-storetype JKS -storepass store-secret -noprompt"
node="$store -keystore node.jks -keypass key-secret"
ca="$store -keystore ca.jks -keypass store-secret -alias ca"
keytool -genkeypair $ca -keyalg EC -dname "CN=test CA" -ext bc:c -validity 36500 -startdate 2020/01/01
keytool -exportcert $ca -rfc -file ca.pem
keytool -genkeypair $node -alias node -keyalg RSA -keysize 2048 -dname "CN=node,OU=tests"
keytool -certreq $node -alias node -file request.pem
keytool -gencert $ca -infile request.pem -outfile node.pem -rfc -ext san=dns:localhost,ip:127.0.0.1 \
    -validity 36500 -startdate 2020/01/01
keytool -importcert $node -alias caroot -file ca.pem
keytool -importcert $node -alias node -file node.pem
keytool -importcert $store -keystore trust.jks -alias caroot -file ca.pem
to_pkcs12="-importkeystore -srcstorepass store-secret -deststorepass store-secret -deststoretype PKCS12 -noprompt"
keytool $to_pkcs12 -srckeystore trust.jks -destkeystore trust.p12
# key.p12 has the key with its chain; node.p12 also has the CA as a trusted entry.
keytool $to_pkcs12 -srckeystore node.jks -srcalias node -srckeypass key-secret -destkeypass store-secret \
    -destkeystore key.p12
cp key.p12 node.p12
keytool $to_pkcs12 -srckeystore trust.jks -destkeystore node.p12
rm ca.jks request.pem
