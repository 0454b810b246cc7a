# Logins and rights by Kafka's own tools and the newest clients, on a broker with three listeners: SASL_SSL, mutual TLS and
# SASL without TLS. Sourced by `run`.

# issue NAME SUBJECT: a key and a certificate of the authority in $WORK, for this machine; both in NAME.pem for Java.
issue() {
    openssl req -new -newkey rsa:2048 -nodes -keyout "$WORK/$1.key" -subj "$2" -out "$WORK/$1.request" &&
        openssl x509 -req -in "$WORK/$1.request" -CA "$WORK/ca.crt" -CAkey "$WORK/ca.key" -days 2 -out "$WORK/$1.crt" \
            -extfile <(echo "subjectAltName=IP:127.0.0.1,DNS:localhost") && cat "$WORK/$1.key" "$WORK/$1.crt" >"$WORK/$1.pem"
}

certificates() {
    openssl req -x509 -newkey rsa:2048 -nodes -keyout "$WORK/ca.key" -out "$WORK/ca.crt" -days 2 -subj "/CN=compat authority" &&
        issue broker "/CN=broker" && issue carol "/O=compat/CN=carol"
}

# client_properties FILE PROTOCOL MECHANISM USER: of a Java client; without a mechanism carol's certificate is the login. Every
# password is that of the user's name.
client_properties() {
    local module=org.apache.kafka.common.security.scram.ScramLoginModule
    [ "$3" = PLAIN ] && module=org.apache.kafka.common.security.plain.PlainLoginModule
    echo "security.protocol=$2" >"$1"
    [[ $2 == *SSL ]] && printf 'ssl.truststore.type=PEM\nssl.truststore.location=%s\n' "$WORK/ca.crt" >>"$1"
    if [ -n "$3" ]; then
        printf 'sasl.mechanism=%s\nsasl.jaas.config=%s required username="%s" password="%s-secret";\n' "$3" $module "$4" "$4" >>"$1"
    else
        printf 'ssl.keystore.type=PEM\nssl.keystore.location=%s\n' "$WORK/carol.pem" >>"$1"
    fi
}

# client_security PROTOCOL MECHANISM USER: the same for clients of other languages, by librdkafka's names. A token stands in the
# place of the password.
client_security() {
    local said="\"security.protocol\":\"$1\""
    [[ $1 == *SSL ]] && said+=",\"ssl.ca.location\":\"$WORK/ca.crt\""
    if [ "$2" = OAUTHBEARER ]; then
        said+=",\"sasl.mechanism\":\"$2\",\"sasl.password\":\"$(<"$WORK/token.jwt")\""
    elif [ -n "$2" ]; then
        said+=",\"sasl.mechanism\":\"$2\",\"sasl.username\":\"$3\",\"sasl.password\":\"$3-secret\""
    else
        said+=",\"ssl.certificate.location\":\"$WORK/carol.crt\",\"ssl.key.location\":\"$WORK/carol.key\""
    fi
    echo "{$said}"
}

# base64url: standard input without padding.
base64url() {
    base64 -w0 | tr '+/' '-_' | tr -d '='
}

# An issuer of tokens: its key set, and a token of dave that ends in an hour.
sign_token() {
    local modulus signed
    openssl genrsa -out "$WORK/issuer.key" 2048 && modulus=$(openssl rsa -in "$WORK/issuer.key" -noout -modulus) || return 1
    modulus=$(python3 -c 'import sys; sys.stdout.buffer.write(bytes.fromhex(sys.argv[1]))' "${modulus#*=}" | base64url)
    echo "{\"keys\":[{\"kty\":\"RSA\",\"alg\":\"RS256\",\"use\":\"sig\",\"kid\":\"compat\",\"e\":\"AQAB\",\"n\":\"$modulus\"}]}" >"$WORK/keys.json"
    signed=$(echo -n '{"alg":"RS256","kid":"compat"}' | base64url)
    signed+=.$(echo -n "{\"sub\":\"dave\",\"aud\":\"kafka\",\"iss\":\"compat\",\"scope\":\"all\",\"iat\":$(date +%s),\"exp\":$(($(date +%s) + 3600))}" | base64url)
    echo -n "$signed.$(echo -n "$signed" | openssl dgst -sha256 -sign "$WORK/issuer.key" | base64url)" >"$WORK/token.jwt"
}

# round_trip BOOTSTRAP PROPERTIES TOPIC: Java's producer and consumer.
round_trip() {
    seq 1 200 | kafka $T.ConsoleProducer --bootstrap-server "$1" --command-config "$2" --topic "$3" || return 1
    [ "$(kafka $T.consumer.ConsoleConsumer --bootstrap-server "$1" --command-config "$2" --topic "$3" --group "$3" --from-beginning \
        --max-messages 200 --timeout-ms 30000 | sort -n | uniq | wc -l)" = 200 ]
}

suite_security() {
    echo "--- logins and rights"
    check "clients of Python are installed" install_python_clients
    check "clients of Node are installed" install_node_client kafkajs
    check "clients of Go are built" bash -c "cd '$COMPAT/newest/go' && go build -o '$CACHE/bin/' ./sarama ./franz"
    check "certificates" certificates
    check "a token" sign_token
    local tls_port sasl_port controller_port admin=$WORK/admin.properties
    PORT=$(free_port) tls_port=$(free_port) sasl_port=$(free_port) controller_port=$(free_port)
    start_broker "listeners=SASL_SSL://127.0.0.1:$PORT,SSL://127.0.0.1:$tls_port,SASL_PLAINTEXT://127.0.0.1:$sasl_port,CONTROLLER://127.0.0.1:$controller_port" \
        "listener.security.protocol.map=CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT" \
        "ssl.keystore.location=$WORK/broker.pem" "ssl.truststore.location=$WORK/ca.crt" "listener.name.ssl.ssl.client.auth=required" \
        'listener.name.ssl.ssl.principal.mapping.rules=RULE:^CN=(.*?),.*$/$1/L,DEFAULT' \
        "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER" "inter.broker.listener.name=SASL_SSL" "sasl.mechanism.inter.broker.protocol=PLAIN" \
        "listener.name.sasl_plaintext.sasl.enabled.mechanisms=SCRAM-SHA-512" \
        'listener.name.sasl_ssl.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username="admin" password="admin-secret" user_admin="admin-secret" user_alice="alice-secret";' \
        "sasl.oauthbearer.jwks.endpoint.url=file://$WORK/keys.json" "sasl.oauthbearer.expected.audience=kafka" "sasl.oauthbearer.expected.issuer=compat" \
        "listener.name.sasl_ssl.oauthbearer.sasl.server.callback.handler.class=org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler" \
        "delegation.token.secret.key=compat-token-secret" "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer" "super.users=User:admin" ||
        { tail "$WORK/broker.log"; return 1; }
    client_properties "$admin" SASL_SSL PLAIN admin
    local at=(--bootstrap-server "$BOOTSTRAP" --command-config "$admin") user
    check "--bootstrap-controller gets a Kafka error" says 'UnsupportedEndpointTypeException: .*use --bootstrap-server' \
        kafka $T.MetadataQuorumCommand --bootstrap-controller "127.0.0.1:$controller_port" describe --status
    check "configs: a user of SCRAM" expect 'Completed updating config for user bob' kafka kafka.admin.ConfigCommand "${at[@]}" --alter --entity-type users --entity-name bob \
        --add-config 'SCRAM-SHA-256=[password=bob-secret],SCRAM-SHA-512=[iterations=8192,password=bob-secret]'
    check "configs: the user is described" expect 'SCRAM-SHA-512=iterations=8192' kafka kafka.admin.ConfigCommand "${at[@]}" --describe --entity-type users --entity-name bob
    client_properties "$WORK/bob.properties" SASL_SSL SCRAM-SHA-512 bob
    check "a user without rights learns of no topic" says "TopicAuthorizationException" kafka $T.TopicCommand --bootstrap-server "$BOOTSTRAP" --command-config "$WORK/bob.properties" --create --topic denied
    for user in alice bob carol dave; do
        check "acls --add for $user" expect "principal=User:$user.*operation=ALL.*permissionType=ALLOW" kafka $T.AclCommand "${at[@]}" --add --allow-principal "User:$user" \
            --operation All --topic '*' --group '*' --cluster --transactional-id '*'
    done
    check "acls --list" expect 'ResourcePattern\(resourceType=TOPIC, name=\*, patternType=LITERAL\)' kafka $T.AclCommand "${at[@]}" --list --topic '*'

    local way protocol mechanism port
    for way in "SASL_SSL PLAIN alice" "SASL_SSL SCRAM-SHA-256 bob" "SASL_SSL SCRAM-SHA-512 bob" "SASL_PLAINTEXT SCRAM-SHA-512 bob" "SSL"; do
        read -r protocol mechanism user <<<"$way"
        case $protocol in
            SASL_SSL) port=$PORT ;;
            SSL) port=$tls_port ;;
            *) port=$sasl_port ;;
        esac
        client_properties "$WORK/client.properties" "$protocol" "$mechanism" "$user"
        check "Java by $way" round_trip "127.0.0.1:$port" "$WORK/client.properties" "java-$port-${mechanism:-tls}"
        other_clients "$port" $way
        check "sarama by $way" values env CLIENT_SECURITY="$(client_security "$protocol" "$mechanism" "$user")" "$CACHE/bin/sarama" "127.0.0.1:$port"
        check "their topics and groups are deleted" forget_clients
    done

    # Java reads a token from no file that it is not told to trust.
    printf 'security.protocol=SASL_SSL\nssl.truststore.type=PEM\nssl.truststore.location=%s\nsasl.mechanism=OAUTHBEARER\n%s\n%s\n%s\n' "$WORK/ca.crt" \
        'sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;' \
        'sasl.login.callback.handler.class=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler' \
        "sasl.oauthbearer.token.endpoint.url=file://$WORK/token.jwt" >"$WORK/dave.properties"
    local trusted="-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls=file://$WORK/token.jwt -Dorg.apache.kafka.sasl.oauthbearer.allowed.files=$WORK/token.jwt"
    check "Java by OAUTHBEARER dave" env JAVA_TOOL_OPTIONS="$trusted" bash -c "CACHE='$CACHE' T=$T; $(declare -f kafka round_trip); round_trip '$BOOTSTRAP' '$WORK/dave.properties' java-bearer"
    check "our tools by OAUTHBEARER dave" expect '^java-bearer$' "$STRANDLINE" kafka-topics --bootstrap-server "$BOOTSTRAP" --command-config "$WORK/dave.properties" --list

    other_clients "$PORT" SASL_SSL OAUTHBEARER dave
    key_stores "127.0.0.1:$tls_port"
    check "TLS 1.2 is not renegotiated" says 'no renegotiation' timeout 30 openssl s_client -tls1_2 -connect "$BOOTSTRAP" < <(echo R; wait_for grep -q 'cause="tls".*alert' "$WORK/broker.log")
    check "the log names that client" wait_for grep -q 'peer=127.*cause="tls".*alert' "$WORK/broker.log"

    local tokens=(kafka $T.DelegationTokenCommand --bootstrap-server "$BOOTSTRAP" --command-config "$WORK/bob.properties") id hmac
    check "delegation-tokens --create" expect 'Created delegation token with tokenId' "${tokens[@]}" --create --max-life-time-period -1 --renewer-principal User:alice
    read -r id hmac _ < <(grep 'User:bob' "$WORK/out")
    check "delegation-tokens --describe" expect "^$id +\\S+ +User:bob +User:bob +\\[User:alice\\]" "${tokens[@]}" --describe
    cp "$WORK/out" "$WORK/theirs"
    check "our tool says the same" bash -c "'$STRANDLINE' kafka-delegation-tokens ${tokens[*]:2} --describe | diff '$WORK/theirs' -"
    client_properties "$WORK/worker.properties" SASL_SSL SCRAM-SHA-512 "$id"
    sed -i "s|password=\"[^\"]*\"|password=\"$hmac\" tokenauth=\"true\"|" "$WORK/worker.properties"
    check "Java by a delegation token" round_trip "$BOOTSTRAP" "$WORK/worker.properties" java-token
    check "delegation-tokens --renew" expect 'Completed renew operation' "${tokens[@]}" --renew --hmac "$hmac" --renew-time-period -1
    check "delegation-tokens --expire" expect 'Completed expire operation' "${tokens[@]}" --expire --hmac "$hmac" --expiry-time-period -1
    check "the token is of no use any more" says SaslAuthenticationException kafka $T.TopicCommand --bootstrap-server "$BOOTSTRAP" --command-config "$WORK/worker.properties" --list

    check "acls --remove" kafka $T.AclCommand "${at[@]}" --remove --force --allow-principal User:bob --operation All --topic '*'
    check "the right is gone at once" says 'TopicAuthorizationException: Not authorized to access topics: \[java-token\]' \
        kafka $T.consumer.ConsoleConsumer --bootstrap-server "$BOOTSTRAP" --command-config "$WORK/bob.properties" --topic java-token --max-messages 1 --timeout-ms 20000
    client_properties "$WORK/wrong.properties" SASL_SSL SCRAM-SHA-512 nobody
    check "a wrong password is named" says 'SaslAuthenticationException' kafka $T.TopicCommand --bootstrap-server "$BOOTSTRAP" --command-config "$WORK/wrong.properties" --list
    check "no secret is in the log" not grep -e '-secret' -e "${hmac:-none}" "$WORK/broker.log"
    check "stops cleanly" stop_broker
    unset PORT
    rm -rf "$WORK/data"
}

# other_clients PORT PROTOCOL [MECHANISM USER]
other_clients() {
    local address=127.0.0.1:$1 way=${*:2}
    local -x CLIENT_SECURITY
    CLIENT_SECURITY=$(client_security "$2" "${3:-}" "${4:-}")
    check "confluent-kafka-python by $way" values "$CACHE/python-newest/bin/python" "$COMPAT/newest/confluent.py" "$address"
    check "kafka-python by $way" values "$CACHE/python-newest/bin/python" "$COMPAT/newest/pure.py" "$address"
    check "kafkajs by $way" values env NODE_PATH="$CACHE/node-kafkajs/node_modules" node "$COMPAT/newest/kafkajs.js" "$address"
    check "franz by $way" values "$CACHE/bin/franz" "$address"
}

# Carol's key in the files that openssl and keytool write.
make_stores() (
    set -e
    cd "$WORK"
    openssl pkcs12 -export -in carol.crt -inkey carol.key -passout pass:store-secret -out openssl.p12
    for type in PKCS12 JKS; do
        keytool -importkeystore -srckeystore openssl.p12 -srcstorepass store-secret -destkeystore "keytool.$type" -deststoretype $type -deststorepass store-secret
    done
    keytool -importcert -noprompt -file ca.crt -keystore trusted.p12 -storepass trust-secret
    openssl pkcs8 -topk8 -in carol.key -passout pass:store-secret | cat - carol.crt >encrypted.pem
    openssl pkcs8 -topk8 -in carol.key -passout pass:store-secret -scrypt -scrypt_p 17 | cat - carol.crt >costly.pem
    cat broker.key carol.crt >mixed.pem
)

# with_store FILE PASSWORD COMMAND…: $WORK/store.properties has the broker's properties with that key store, and serves a client, too.
with_store() {
    printf '%s\n' security.protocol=SSL "ssl.keystore.location=$WORK/$1" "ssl.keystore.password=$2" "ssl.key.password=$2" \
        "ssl.truststore.location=$WORK/trusted.p12" ssl.truststore.password=trust-secret | cat "$WORK/server.properties" - >"$WORK/store.properties"
    "$STRANDLINE" "${@:3}" "$WORK/store.properties"
}

# key_stores BOOTSTRAP: of a listener with mutual TLS.
key_stores() {
    local store
    check "key stores of openssl and keytool" make_stores
    for store in openssl.p12 keytool.PKCS12 keytool.JKS encrypted.pem; do
        check "a client with $store" expect '^java-bearer$' with_store $store store-secret kafka-topics --bootstrap-server "$1" --list --command-config
        check "a broker with $store and a wrong password" says 'ssl.keystore.location: .*password is wrong' with_store $store wrong check
    done
    check "a key of another certificate" says 'the key does not belong to the certificate' with_store mixed.pem none check
    check "a key that asks for too much memory" says 'too much memory or time' with_store costly.pem store-secret check
}

# Deletes what the clients have left, so that the next ones find nothing.
forget_clients() {
    kafka $T.TopicCommand "${at[@]}" --delete --topic '(java|confluent|pure|kafkajs|sarama|franz)-.*' &&
        kafka $T.consumer.group.ConsumerGroupCommand "${at[@]}" --delete --all-groups
}

# The authorizer and the names of certificates beside Kafka's own classes: the files that `cargo test` is held to are made anew and
# must be the same, then a hundred million questions are asked (QUESTIONS chooses).
suite_authorizer() {
    echo "--- Kafka's authorizer"
    local questions=${QUESTIONS:-100000000}
    export TOOL_SECONDS=3600
    check "Kafka's answers" oracle Answers 500 authorizer.txt
    check "Kafka's names of certificates" oracle Names 1500 principal_names.tsv
    check "Kafka answers $questions questions" kafka "$COMPAT/authorizer/Answers.java" $((questions / 1000))
    cp "$WORK/out" "$WORK/answers"
    check "the same answers" expect "^$questions questions" env AUTHORIZER_ANSWERS="$WORK/answers" \
        cargo test --locked --workspace --test golden -- --nocapture random_questions
}

# oracle CLASS COUNT FILE: the class prints what is in tests/fixtures/FILE.
oracle() {
    kafka -Dstdout.encoding=UTF-8 -Dsun.stdout.encoding=UTF-8 -Dfile.encoding=UTF-8 "$COMPAT/authorizer/$1.java" "$2" | diff - "$ROOT/tests/fixtures/$3"
}
