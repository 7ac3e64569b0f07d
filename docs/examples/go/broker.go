// Package example stands in for your broker. This one can only register.
package example

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"io"
	"net"
	"strconv"
	"strings"
	"time"
)

// RunBroker sends BrokerRegistration to one voter after the other, until one accepts it.
func RunBroker(ctx context.Context, clusterID string, properties map[string]string) {
	id, _ := strconv.Atoi(properties["node.id"])
	voters := strings.Split(properties["controller.quorum.voters"], ",")
	request := registration(id, clusterID)
	for attempt := 0; ctx.Err() == nil; attempt++ {
		_, address, _ := strings.Cut(voters[attempt%len(voters)], "@")
		if isAccepted(address, request) {
			return
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// registration encodes version 2 of the request.
func registration(id int, clusterID string) []byte {
	uuids := make([]byte, 32)
	rand.Read(uuids)
	frame := []byte{0, 62, 0, 2, 0, 0, 0, 1, 0, 0, 0} // API key, version, correlation id, client id, tags
	frame = binary.BigEndian.AppendUint32(frame, uint32(id))
	frame = append(append(frame, byte(len(clusterID)+1)), clusterID...)
	frame = append(frame, uuids[:16]...)                                           // incarnation id
	frame = append(frame, "\x02\x0aPLAINTEXT\x0alocalhost\x23\x84\x00\x00\x00"...) // one listener
	frame = append(frame, "\x02\x11metadata.version\x00\x01\x00\x7f\x00"...)       // one feature
	frame = append(frame, 0, 0, 2)                                                 // no rack, not in ZooKeeper mode, one log directory
	frame = append(append(frame, uuids[16:]...), 0)
	return append(binary.BigEndian.AppendUint32(nil, uint32(len(frame))), frame...)
}

func isAccepted(address string, request []byte) bool {
	connection, err := net.Dial("tcp", address)
	if err != nil {
		return false
	}
	defer connection.Close()
	connection.SetDeadline(time.Now().Add(10 * time.Second))
	connection.Write(request)
	response := make([]byte, 24) // length, correlation id, tags, throttle time, error code, broker epoch, tags
	_, err = io.ReadFull(connection, response)
	return err == nil && binary.BigEndian.Uint16(response[13:]) == 0
}
