package main

import (
	"strings"

	"quorate.invalid/quorate"
)

type module struct{ client *quorate.Client }

func connectToQuorate(endpoints string) (connection, error) {
	client, err := quorate.New(quorate.Config{Endpoints: strings.Split(endpoints, ",")})
	return module{client}, err
}

func (m module) Close() error {
	return m.client.Close()
}

func (m module) create(key string, value []byte) error {
	return m.put(key, value)
}

func (m module) put(key string, value []byte) error {
	return errorOf(m.client.Put(ctx, key, string(value)))
}

func (m module) get(key string) ([]byte, error) {
	return m.read(key)
}

func (m module) localGet(key string) ([]byte, error) {
	return m.read(key, quorate.WithLevel(quorate.Eventual))
}

func (m module) read(key string, options ...quorate.ReadOption) ([]byte, error) {
	answer, err := m.client.Get(ctx, key, options...)
	if err != nil {
		return nil, err
	}
	return []byte(answer.Value), nil
}

// lockCycle grants and revokes a lease in every cycle.
func (m module) lockCycle(name string) (operation, error) {
	return func() error { return must(m.client.Lock(ctx, name)).Unlock(ctx) }, nil
}
