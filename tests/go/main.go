// The official Go client as a peer of the tests: sends numbered messages in its ways, consumes them with a tag and a retry,
// in order and by broadcasting, and ends with exit code 0 when all came as they should.
//
//	go run . NAMESRV TOPIC BROKER [USER SECRET]
//
// The topic must exist, with four queues on that broker.
package main

import (
	"context"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/apache/rocketmq-client-go/v2"
	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/apache/rocketmq-client-go/v2/producer"
	"github.com/apache/rocketmq-client-go/v2/rlog"
)

const (
	count    = 200
	expected = count/2 + 2
	patience = 2 * time.Minute
)

var credentials primitive.Credentials

func main() {
	rlog.SetLogLevel("error")
	if len(os.Args) == 6 {
		credentials = primitive.Credentials{AccessKey: os.Args[4], SecretKey: os.Args[5]}
	} else if len(os.Args) != 4 {
		fmt.Fprintln(os.Stderr, "usage: go run . NAMESRV TOPIC BROKER [USER SECRET]")
		os.Exit(2)
	}
	if err := run(os.Args[1], os.Args[2]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(namesrv, topic string) error {
	servers := primitive.NamesrvAddr{namesrv}
	if err := send(servers, topic); err != nil {
		return err
	}
	if err := commit(servers, topic); err != nil {
		return err
	}
	for _, one := range []struct {
		name    string
		options []consumer.Option
	}{
		{"shared", nil},
		{"ordered", []consumer.Option{consumer.WithConsumerOrder(true)}},
		{"broadcast", []consumer.Option{consumer.WithConsumerModel(consumer.BroadCasting)}},
	} {
		if err := consume(servers, topic, one.name, one.options); err != nil {
			return fmt.Errorf("%s: %w", one.name, err)
		}
	}
	return nil
}

// Odd messages have the tag "odd"; of four, one each is sent alone, asynchronously, one way and in a batch.
func send(servers primitive.NamesrvAddr, topic string) error {
	made, err := rocketmq.NewProducer(producer.WithNameServer(servers), producer.WithGroupName("go-producer"), producer.WithCredentials(credentials),
		producer.WithQueueSelector(producer.NewManualQueueSelector()), producer.WithSendMsgTimeout(30*time.Second))
	if err != nil {
		return err
	}
	if err = made.Start(); err != nil {
		return err
	}
	defer made.Shutdown()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	failed := make(chan error, count)
	for i := 0; i < count; i++ {
		message := primitive.NewMessage(topic, []byte(fmt.Sprint(i))).WithTag([]string{"even", "odd"}[i%2])
		message.Queue = &primitive.MessageQueue{Topic: topic, BrokerName: os.Args[3], QueueId: i % 4}
		switch i % 4 {
		case 0:
			_, err = made.SendSync(ctx, message)
			failed <- err
		case 1:
			err = made.SendAsync(ctx, func(_ context.Context, _ *primitive.SendResult, err error) { failed <- err }, message)
		case 2:
			err = made.SendOneWay(ctx, message)
			failed <- err
		default:
			_, err = made.SendSync(ctx, message, primitive.NewMessage(topic, []byte("pair")).WithTag("even"))
			failed <- err
		}
		if err != nil {
			return err
		}
	}
	for i := 0; i < count; i++ {
		select {
		case err := <-failed:
			if err != nil {
				return err
			}
		case <-ctx.Done():
			return fmt.Errorf("%d sends were not answered", count-i)
		}
	}
	delayed := primitive.NewMessage(topic, []byte("delayed")).WithTag("odd").WithDelayTimeLevel(1)
	delayed.Queue = &primitive.MessageQueue{Topic: topic, BrokerName: os.Args[3]}
	_, err = made.SendSync(ctx, delayed)
	return err
}

type committer struct{}

func (committer) ExecuteLocalTransaction(*primitive.Message) primitive.LocalTransactionState {
	return primitive.CommitMessageState
}

func (committer) CheckLocalTransaction(*primitive.MessageExt) primitive.LocalTransactionState {
	return primitive.CommitMessageState
}

// Sends one message in a transaction. The producer keeps running, in case the broker checks the outcome.
func commit(servers primitive.NamesrvAddr, topic string) error {
	made, err := rocketmq.NewTransactionProducer(committer{}, producer.WithNameServer(servers), producer.WithInstanceName("transactions"),
		producer.WithGroupName("go-transactions"), producer.WithCredentials(credentials), producer.WithSendMsgTimeout(30*time.Second))
	if err == nil {
		err = made.Start()
	}
	if err == nil {
		_, err = made.SendMessageInTransaction(context.Background(), primitive.NewMessage(topic, []byte("committed")).WithTag("odd"))
	}
	return err
}

// Every odd message comes, in each queue in the order in which it was sent; the first try of message 1 fails.
func consume(servers primitive.NamesrvAddr, topic, name string, options []consumer.Option) error {
	options = append(options, consumer.WithNameServer(servers), consumer.WithGroupName(topic+"-"+name), consumer.WithCredentials(credentials),
		consumer.WithInstance(name), consumer.WithConsumeFromWhere(consumer.ConsumeFromFirstOffset),
		consumer.WithSuspendCurrentQueueTimeMillis(100*time.Millisecond))
	made, err := rocketmq.NewPushConsumer(options...)
	if err != nil {
		return err
	}
	var lock sync.Mutex
	seen := map[string]int{}
	last := map[int]int64{}
	done := make(chan error, 1)
	tell := func(err error) {
		select {
		case done <- err:
		default:
		}
	}
	selector := consumer.MessageSelector{Type: consumer.TAG, Expression: "odd"}
	err = made.Subscribe(topic, selector, func(_ context.Context, messages ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
		lock.Lock()
		defer lock.Unlock()
		for _, message := range messages {
			body := string(message.Body)
			seen[body]++
			if message.GetTags() != "odd" {
				tell(fmt.Errorf("%s has the tag %s", body, message.GetTags()))
			}
			if body == "1" && seen[body] == 1 && name != "broadcast" {
				if name == "ordered" {
					return consumer.SuspendCurrentQueueAMoment, nil
				}
				return consumer.ConsumeRetryLater, nil
			}
			if name == "ordered" {
				if message.QueueOffset < last[message.Queue.QueueId] {
					tell(fmt.Errorf("%s came too late", body))
				}
				last[message.Queue.QueueId] = message.QueueOffset
			}
		}
		if len(seen) == expected && (seen["1"] > 1 || name == "broadcast") {
			tell(nil)
		}
		return consumer.ConsumeSuccess, nil
	})
	if err != nil {
		return err
	}
	if err = made.Start(); err != nil {
		return err
	}
	defer made.Shutdown()
	select {
	case err = <-done:
		return err
	case <-time.After(patience):
		lock.Lock()
		defer lock.Unlock()
		return fmt.Errorf("only %d of %d messages came", len(seen), expected)
	}
}
