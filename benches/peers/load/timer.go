package main

import (
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// preciseTimer waits on a timerfd, because time.Sleep can be a millisecond late in an idle process.
type preciseTimer struct {
	*os.File
	descriptor int
}

func newPreciseTimer() (preciseTimer, error) {
	descriptor, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return preciseTimer{}, err
	}
	return preciseTimer{os.NewFile(uintptr(descriptor), "timer"), descriptor}, nil
}

func (t preciseTimer) sleepUntil(due time.Time) error {
	remaining := time.Until(due)
	if remaining <= 0 {
		return nil
	}
	setting := unix.ItimerSpec{Value: unix.NsecToTimespec(remaining.Nanoseconds())}
	if err := unix.TimerfdSettime(t.descriptor, 0, &setting, nil); err != nil {
		return err
	}
	var expirations [8]byte
	_, err := t.Read(expirations[:])
	return err
}
