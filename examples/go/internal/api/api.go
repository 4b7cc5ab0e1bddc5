// Package api sends JSON requests to Ottla's HTTP API, with retries. It uses only the standard library.
package api

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"log"
	"maps"
	"net/http"
	"time"
)

// The error codes that a consumer handles.
const (
	UnknownMember = 40403
	MemberExists  = 40902
	RecordsMissed = 41601
)

const attempts = 8

// The timeout is longer than the server's own timeout of 30 seconds.
var client = http.Client{Timeout: 35 * time.Second}

// Error describes a failed request. Code is 0 if Ottla did not supply one.
type Error struct {
	Code      int    `json:"error_code"`
	Message   string `json:"message"`
	Retriable bool   `json:"retriable"`
}

func (e *Error) Error() string { return e.Message }

// HasCode reports whether err is an Error with the given code.
func HasCode(err error, code int) bool {
	var failure *Error
	return errors.As(err, &failure) && failure.Code == code
}

// Request sends one request and decodes the JSON response into result. Header, body and result may be nil.
func Request(method, url string, header http.Header, body, result any) error {
	var payload bytes.Buffer
	if body != nil {
		if err := json.NewEncoder(&payload).Encode(body); err != nil {
			return err
		}
	}
	request, err := http.NewRequest(method, url, &payload)
	if err != nil {
		return err
	}
	request.Header.Set("Accept", "application/json")
	request.Header.Set("Content-Type", "application/json")
	maps.Copy(request.Header, header)

	response, err := client.Do(request)
	if err != nil {
		return &Error{Message: err.Error(), Retriable: true}
	}
	defer response.Body.Close()
	data, err := io.ReadAll(response.Body)
	if err != nil {
		return &Error{Message: err.Error(), Retriable: true}
	}
	if response.StatusCode >= 300 {
		var failure Error
		if json.Unmarshal(data, &failure) != nil || failure.Code == 0 { // For example, a load balancer's error page.
			return &Error{Message: response.Status, Retriable: response.StatusCode >= 500}
		}
		return &failure
	}
	if result == nil {
		return nil
	}
	return json.Unmarshal(data, result)
}

// Retry repeats the action with exponential backoff while it fails with a retriable error.
func Retry(action func() error) error {
	for attempt := 1; ; attempt++ {
		err := action()
		var failure *Error
		if !errors.As(err, &failure) || !failure.Retriable || attempt == attempts {
			return err
		}
		log.Printf("retrying: %v", err)
		time.Sleep(50 * time.Millisecond << attempt)
	}
}
