# Configures a member, formats its storage at the first start, and runs it.
set -eu
umask 077
cd "$KAFKA_DATA"

refuse() {
    echo "$*" >&2
    exit 78
}

case $KAFKA_PASSWORD in *[!A-Za-z0-9._+/=-]*) refuse "the admin password may contain only letters, digits and ._+/=-" ;; esac
python -c "import headworks" || refuse "the user $(id -un) cannot read the installation of Headworks"

replicas=$(echo "$MEMBERS" | grep -c -m 3 .)
plain="org.apache.kafka.common.security.plain.PlainLoginModule required username=\"admin\" password=\"$KAFKA_PASSWORD\""
cat >client.properties <<END
security.protocol=SASL_PLAINTEXT
sasl.mechanism=PLAIN
sasl.jaas.config=$plain;
END
cat >server.properties <<END
process.roles=broker,controller
node.id=$MEMBER_ID
log.dirs=log
controller.quorum.bootstrap.servers=$(echo "$MEMBERS" | awk 'NF {print "127.0.0.1:" $4}' | paste -sd ,)
listeners=BROKER://127.0.0.1:$KAFKA_PORT,CONTROLLER://127.0.0.1:$KAFKA_CONTROLLER_PORT
listener.security.protocol.map=BROKER:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT
inter.broker.listener.name=BROKER
controller.listener.names=CONTROLLER

sasl.enabled.mechanisms=PLAIN
sasl.mechanism.inter.broker.protocol=PLAIN
sasl.mechanism.controller.protocol=PLAIN
listener.name.broker.sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256
listener.name.broker.scram-sha-256.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
listener.name.broker.plain.sasl.jaas.config=$plain user_admin="$KAFKA_PASSWORD";
listener.name.controller.plain.sasl.jaas.config=$plain user_admin="$KAFKA_PASSWORD";
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:admin

default.replication.factor=$replicas
min.insync.replicas=2
offsets.topic.replication.factor=$replicas
offsets.topic.num.partitions=3
transaction.state.log.replication.factor=$replicas
transaction.state.log.num.partitions=3
# Replication alone does not protect acknowledged records if all machines lose power.
log.flush.interval.messages=1
# Ten years: these offsets include the positions of stages on offline nodes.
offsets.retention.minutes=5256000
# A hundred years: a node whose clock is ahead must still deliver its records.
log.message.timestamp.after.max.ms=3153600000000
# After a cold start, wait for the other members instead of exiting.
initial.broker.registration.timeout.ms=2000000000
group.initial.rebalance.delay.ms=0
log.cleaner.dedupe.buffer.size=16000000
$KAFKA_CONFIG
END
unset KAFKA_PASSWORD

# shellcheck disable=SC2086
set -- java -XX:+ExitOnOutOfMemoryError -Dorg.slf4j.simpleLogger.defaultLogLevel=warn -Dorg.slf4j.simpleLogger.showThreadName=false \
    -Dlog4j.provider=org.apache.logging.log4j.simple.internal.SimpleProvider $KAFKA_OPTS -cp "$(classpath)"

if [ ! -e log ]; then # the rename makes the initialization atomic
    voters=--no-initial-controllers
    if echo "$FOUNDERS" | grep -q "^$MEMBER_ID "; then # all founders must compute the same directory ids
        voters=--initial-controllers=$(echo "$FOUNDERS" | awk 'NF {printf "%d@127.0.0.1:%d:founder%014dA\n", $1, $4, $1}' | paste -sd ,)
    fi
    rm -rf log.new
    sed 's/^log.dirs=log$/&.new/' server.properties >format.properties
    "$@" kafka.tools.StorageTool format --cluster-id "$CLUSTER_ID" --config format.properties "$voters" >/dev/null
    rm format.properties
    find log.new -exec sync {} +
    mv -T log.new log
    sync .
fi

if [ -d import ]; then # `hw topic migrate` has staged segments; they replace only empty partitions of the same topic id
    find import -mindepth 1 -maxdepth 1 | while read -r staged; do
        partition=log/${staged#import/}
        if cmp -s "$staged/partition.metadata" "$partition/partition.metadata" && [ -z "$(find "$partition" -name '*.log' -size +0)" ]; then
            rm -r "$partition"
            mv -T "$staged" "$partition"
        fi
    done
    rm -r import
    sync log .
fi

# Kafka assumes that a crashed broker has lost records, and takes it off the eligible leader replicas (KIP-966). After a
# power cut, partitions would then wait for the last member. This one syncs every write, so it reports its previous epoch
# as after a clean shutdown, unless its files are a copy. Kafka reads that file first, and later skips log recovery if it
# exists. A FIFO that is unlinked once it is open provides the epoch without skipping the recovery.
marker=log/.kafka_cleanshutdown
[ ! -p $marker ] || rm $marker
original=$(stat -c '%i %z' log/meta.properties)
if [ "$original" = "$(cat original 2>/dev/null)" ] && ! echo "$KAFKA_CONFIG" | grep -q flush; then
    if epoch=$(python -m headworks.streams.hosted epoch); then
        report="{\"version\":0,\"brokerEpoch\":$epoch}"
        if [ -e $marker ]; then
            echo "$report" >$marker
        else
            mkfifo $marker
            (exec >$marker && rm $marker && echo "$report") &
        fi
    fi
else
    echo "$original" >original
    sync original .
fi

exec "$@" kafka.Kafka server.properties
