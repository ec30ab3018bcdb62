// franz-go against the broker in BOOTSTRAP: topic, records, group, transaction. Ends with 0 and "ok", or with an error.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

const topic = "franz-go"

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func connect(options ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(options, kgo.SeedBrokers(os.Getenv("BOOTSTRAP")))...)
	must(err)
	return client
}

func take(ctx context.Context, group string, count int) []string {
	client := connect(kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	defer client.Close()
	var seen []string
	for len(seen) < count {
		fetches := client.PollFetches(ctx)
		must(fetches.Err())
		fetches.EachRecord(func(record *kgo.Record) { seen = append(seen, string(record.Value)) })
	}
	must(client.CommitUncommittedOffsets(ctx))
	return seen
}

func expect(err error, wanted error) {
	if !errors.Is(err, wanted) {
		log.Fatal("wanted ", wanted, ", got ", err)
	}
}

// The version that kminion shows, and the answers to requests that one node cannot carry out.
func administer(ctx context.Context, admin *kadm.Client) {
	versions, err := admin.ApiVersions(ctx)
	must(err)
	node := versions[1]
	if guess := node.VersionGuess(); guess != "between v3.5 and v3.6" {
		log.Fatal("the broker is taken for ", guess)
	}
	for _, move := range []struct {
		replicas []int32
		wanted   error
	}{{[]int32{1}, nil}, {[]int32{1, 2}, kerr.InvalidReplicaAssignment}, {nil, kerr.NoReassignmentInProgress}} {
		moved, err := admin.AlterPartitionAssignments(ctx, kadm.AlterPartitionAssignmentsReq{topic: {0: move.replicas}})
		must(err)
		expect(moved[topic][0].Err, move.wanted)
	}
	folders, err := admin.AlterBrokerReplicaLogDirs(ctx, 1, kadm.AlterReplicaLogDirsReq{"/other": {topic: {0: {}}}})
	must(err)
	expect(folders[topic][0].Err, kerr.LogDirNotFound)
	user := "anna"
	quotas, err := admin.AlterClientQuotas(ctx, []kadm.AlterClientQuotaEntry{{
		Entity: kadm.ClientQuotaEntity{{Type: "user", Name: &user}},
		Ops:    []kadm.AlterClientQuotaOp{{Key: "producer_byte_rate", Value: 1000}},
	}})
	must(err)
	expect(quotas[0].Err, kerr.PolicyViolation)
	passwords, err := admin.AlterUserSCRAMs(ctx, []kadm.DeleteSCRAM{{User: user, Mechanism: kadm.ScramSha256}}, nil)
	must(err)
	expect(passwords[user].Err, kerr.PolicyViolation)
	_, err = admin.CreateDelegationToken(ctx, kadm.CreateDelegationToken{Renewers: []kadm.Principal{{Name: user}}})
	expect(err, kerr.DelegationTokenAuthDisabled)
	_, err = admin.RenewDelegationToken(ctx, []byte("token"), time.Hour)
	expect(err, kerr.DelegationTokenAuthDisabled)
	_, err = admin.ExpireDelegationToken(ctx, []byte("token"), time.Hour)
	expect(err, kerr.DelegationTokenAuthDisabled)
	_, err = admin.DescribeDelegationTokens(ctx, kadm.Principal{Name: user})
	expect(err, kerr.DelegationTokenAuthDisabled)
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	client := connect(kgo.DefaultProduceTopic(topic))
	admin := kadm.NewClient(client)
	_, err := admin.CreateTopic(ctx, 1, 1, nil, topic)
	must(err)
	for number := 0; number < 3; number++ {
		must(client.ProduceSync(ctx, kgo.StringRecord(fmt.Sprint(number))).FirstErr())
	}
	first := take(ctx, "first", 3)

	careful := connect(kgo.TransactionalID("journey"), kgo.DefaultProduceTopic(topic))
	for _, end := range []kgo.TransactionEndTry{kgo.TryAbort, kgo.TryCommit} {
		must(careful.BeginTransaction())
		must(careful.ProduceSync(ctx, kgo.StringRecord(fmt.Sprint(bool(end)))).FirstErr())
		must(careful.EndTransaction(ctx, end))
	}
	careful.Close()
	second := take(ctx, "second", 4)
	if fmt.Sprint(first, second) != "[0 1 2] [0 1 2 true]" {
		log.Fatal("other records came: ", first, second)
	}
	lags, err := admin.Lag(ctx, "second")
	must(err)
	must(lags.Error())
	administer(ctx, admin)
	_, err = admin.DeleteTopic(ctx, topic)
	must(err)
	fmt.Println("ok")
}
