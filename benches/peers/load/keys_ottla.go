package main

import (
	"bufio"
	"context"
	"encoding/json/v2"
	"fmt"
	"io"
	"net"
	"net/http"
)

// ottlaKeys uses a plain TCP connection, so that the client takes little of the cores that it shares with the nodes.
type ottlaKeys struct {
	connection net.Conn
	reader     *bufio.Reader
	topic      string
}

type ottlaRecord struct {
	Key   string `json:"key"`
	Value string `json:"value"`
}

type ottlaRecords struct {
	Records []ottlaRecord `json:"records"`
}

func (o *ottla) Fill(ctx context.Context, first, end, event int) error {
	var document ottlaRecords
	for key := first; key < end; key++ {
		document.Records = append(document.Records, ottlaRecord{fmt.Sprint("k", key), eventValue(key, event)})
	}
	body, err := json.Marshal(document)
	if err != nil {
		return err
	}
	return o.call(ctx, http.MethodPost, o.nodes[0], "/records", "application/json", body, nil)
}

func (o *ottla) Connect(ctx context.Context, caller int) (KeyClient, error) {
	connection, err := new(net.Dialer).DialContext(ctx, "tcp", o.nodes[caller%len(o.nodes)])
	if err != nil {
		return nil, err
	}
	return &ottlaKeys{connection, bufio.NewReader(connection), o.topic}, nil
}

// exchange returns the body and the ETag of a response. Each of the headers ends with a line break.
func (k *ottlaKeys) exchange(ctx context.Context, method, path, headers, body string) ([]byte, string, error) {
	deadline, _ := ctx.Deadline()
	if err := k.connection.SetDeadline(deadline); err != nil {
		return nil, "", err
	}
	const format = "%s /v1/topics/%s/keys/%s HTTP/1.1\r\nHost: localhost\r\n%sContent-Length: %d\r\n\r\n%s"
	if _, err := fmt.Fprintf(k.connection, format, method, k.topic, path, headers, len(body), body); err != nil {
		return nil, "", err
	}
	response, err := http.ReadResponse(k.reader, nil)
	if err != nil {
		return nil, "", err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s %s: %s: %s", method, path, response.Status, text)
	}
	return text, response.Header.Get("ETag"), err
}

func (k *ottlaKeys) Get(ctx context.Context, key int) (string, string, error) {
	value, version, err := k.exchange(ctx, http.MethodGet, fmt.Sprint("k", key), "Accept: "+octets+"\r\n", "")
	return string(value), version, err
}

func (k *ottlaKeys) History(ctx context.Context, key int) ([]string, error) {
	text, _, err := k.exchange(ctx, http.MethodGet, fmt.Sprint("k", key, "/records"), "", "")
	if err != nil {
		return nil, err
	}
	var page ottlaRecords
	err = json.Unmarshal(text, &page)
	values := make([]string, len(page.Records))
	for at, record := range page.Records {
		values[at] = record.Value
	}
	return values, err
}

func (k *ottlaKeys) Update(ctx context.Context, key int, value, version string) (string, error) {
	_, version, err := k.exchange(ctx, http.MethodPut, fmt.Sprint("k", key), "If-Match: "+version+"\r\n", value)
	return version, err
}

func (k *ottlaKeys) Close() { k.connection.Close() }
