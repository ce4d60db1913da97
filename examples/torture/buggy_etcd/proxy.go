package main

import (
	"bytes"
	"encoding/binary"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"path"
)

// serve forwards gRPC calls to `target`, and edits their messages.
func serve(listener net.Listener, target string, planted bug) error {
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)

	forwarder := &httputil.ReverseProxy{
		Transport:     &http.Transport{Protocols: protocols},
		FlushInterval: -1,
		// Faults break many calls, and the clients record that.
		ErrorLog: log.New(io.Discard, "", 0),
		Rewrite: func(call *httputil.ProxyRequest) {
			call.Out.URL.Scheme, call.Out.URL.Host = "http", target
			call.Out.Body = edited(call.Out.Body, planted.requests[path.Base(call.In.URL.Path)])
		},
		ModifyResponse: func(response *http.Response) error {
			response.Body = edited(response.Body, planted.responses[path.Base(response.Request.URL.Path)])
			return nil
		},
	}
	server := http.Server{Handler: forwarder, Protocols: protocols}
	return server.Serve(listener)
}

func edited(body io.ReadCloser, change edit) io.ReadCloser {
	if change == nil {
		return body
	}
	return &editedBody{ReadCloser: body, change: change}
}

// An editedBody is a stream of gRPC messages, each of which has passed through an edit.
type editedBody struct {
	io.ReadCloser
	change edit
	ready  bytes.Buffer
}

// frameHeader precedes each message of a gRPC stream.
type frameHeader struct {
	Compressed bool
	Length     uint32
}

func (body *editedBody) Read(buffer []byte) (int, error) {
	for body.ready.Len() == 0 {
		if err := body.editNext(); err != nil {
			return 0, err
		}
	}
	return body.ready.Read(buffer)
}

func (body *editedBody) editNext() error {
	var header frameHeader
	if err := binary.Read(body.ReadCloser, binary.BigEndian, &header); err != nil {
		return err
	}
	message := make([]byte, header.Length)
	if _, err := io.ReadFull(body.ReadCloser, message); err != nil {
		return err
	}

	message = body.change(message)
	if message == nil {
		return nil
	}
	header.Length = uint32(len(message))
	if err := binary.Write(&body.ready, binary.BigEndian, header); err != nil {
		return err
	}
	_, err := body.ready.Write(message)
	return err
}
