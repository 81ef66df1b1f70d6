// A scheduler on the unmodified Go driver (mesos-go). It authenticates, which that driver does from a second port, and runs
// one task. Exits with 0 if the task finishes.
//
// Usage: scheduler HOST:PORT PRINCIPAL SECRET
package main

import (
	"context"
	"flag"
	"log"
	"net"

	"github.com/gogo/protobuf/proto"
	"github.com/mesos/mesos-go/api/v0/auth"
	"github.com/mesos/mesos-go/api/v0/auth/sasl"
	_ "github.com/mesos/mesos-go/api/v0/auth/sasl/mech/crammd5"
	mesos "github.com/mesos/mesos-go/api/v0/mesosproto"
	util "github.com/mesos/mesos-go/api/v0/mesosutil"
	sched "github.com/mesos/mesos-go/api/v0/scheduler"
)

type driver = sched.SchedulerDriver

type oneTask struct{ launched bool }

func (s *oneTask) ResourceOffers(d driver, offers []*mesos.Offer) {
	for _, offer := range offers {
		if s.launched {
			d.DeclineOffer(offer.Id, &mesos.Filters{})
			continue
		}
		s.launched = true
		resources := []*mesos.Resource{util.NewScalarResource("cpus", 0.1), util.NewScalarResource("mem", 32)}
		task := util.NewTaskInfo("go", util.NewTaskID("go"), offer.SlaveId, resources)
		task.Command = util.NewCommandInfo("true")
		if _, err := d.LaunchTasks([]*mesos.OfferID{offer.Id}, []*mesos.TaskInfo{task}, &mesos.Filters{}); err != nil {
			log.Fatal(err)
		}
	}
}

func (*oneTask) StatusUpdate(d driver, status *mesos.TaskStatus) {
	log.Print(status.GetState(), " ", status.GetMessage())
	switch status.GetState() {
	case mesos.TaskState_TASK_STARTING, mesos.TaskState_TASK_RUNNING:
	case mesos.TaskState_TASK_FINISHED:
		d.Stop(false)
	default:
		log.Fatal("the task has failed")
	}
}

func (*oneTask) Registered(_ driver, id *mesos.FrameworkID, _ *mesos.MasterInfo) {
	log.Print("registered as ", id.GetValue())
}
func (*oneTask) Error(_ driver, message string)                                     { log.Fatal(message) }
func (*oneTask) Disconnected(driver)                                                { log.Fatal("disconnected") }
func (*oneTask) Reregistered(driver, *mesos.MasterInfo)                             {}
func (*oneTask) OfferRescinded(driver, *mesos.OfferID)                              {}
func (*oneTask) FrameworkMessage(driver, *mesos.ExecutorID, *mesos.SlaveID, string) {}
func (*oneTask) SlaveLost(driver, *mesos.SlaveID)                                   {}
func (*oneTask) ExecutorLost(driver, *mesos.ExecutorID, *mesos.SlaveID, int)        {}

func main() {
	// The driver's logger would otherwise write files.
	flag.Set("logtostderr", "true")
	flag.Parse()
	principal := proto.String(flag.Arg(1))
	d, err := sched.NewMesosSchedulerDriver(sched.DriverConfig{
		Scheduler:        &oneTask{},
		Framework:        &mesos.FrameworkInfo{User: proto.String(""), Name: proto.String("go"), Principal: principal},
		Master:           flag.Arg(0),
		Credential:       &mesos.Credential{Principal: principal, Secret: proto.String(flag.Arg(2))},
		HostnameOverride: "localhost",
		BindingAddress:   net.IPv4(127, 0, 0, 1),
		WithAuthContext: func(ctx context.Context) context.Context {
			return auth.WithLoginProvider(ctx, sasl.ProviderName)
		},
	})
	if err == nil {
		_, err = d.Run()
	}
	if err != nil {
		log.Fatal(err)
	}
}
