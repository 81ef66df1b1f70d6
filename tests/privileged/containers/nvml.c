/* Pretends to be the library of a driver with two GPUs of 16,000 MiB. Files in /dev, which each test has for itself, change its
 * state. */
#include <stdio.h>
#include <unistd.h>

enum { INSUFFICIENT_SIZE = 7, GPU_IS_LOST = 15, LIB_RM_VERSION_MISMATCH = 18 };

struct memory { unsigned version; unsigned long long total, reserved, free, used; };
struct process { unsigned pid; unsigned long long bytes; unsigned gpu_instance, compute_instance; };

int nvmlInit_v2(void) { return access("/dev/nvml-upgraded", F_OK) == 0 ? LIB_RM_VERSION_MISMATCH : 0; }
int nvmlShutdown(void) { return 0; }
int nvmlDeviceGetCount_v2(unsigned *count) { *count = 2; return 0; }
int nvmlDeviceGetHandleByIndex_v2(unsigned index, void **device) {
    *device = (void *)(1L + index);
    return index == 0 && access("/dev/nvml-lost", F_OK) == 0 ? GPU_IS_LOST : 0;
}
int nvmlDeviceGetMinorNumber(void *device, unsigned *minor) { *minor = (unsigned)((long)device - 1); return 0; }
int nvmlDeviceGetUUID(void *device, char *uuid, unsigned size) { snprintf(uuid, size, "GPU-%ld", (long)device - 1); return 0; }
int nvmlDeviceGetUtilizationRates(void *device, unsigned *percent) { percent[0] = percent[1] = 25 * (unsigned)(long)device; return 0; }
int nvmlDeviceGetMigMode(void *device, unsigned *current, unsigned *pending) {
    *current = *pending = (long)device == 1 && access("/dev/nvml-mig", F_OK) == 0;
    return 0;
}
int nvmlDeviceGetMemoryInfo_v2(void *device, struct memory *memory) {
    *memory = (struct memory){.version = memory->version, .total = 16000ULL << 20};
    return 0;
}
/* /dev/nvml-processes has a line `PID MIB` for each process on the first GPU. */
int nvmlDeviceGetComputeRunningProcesses_v3(void *device, unsigned *count, struct process *processes) {
    FILE *file = (long)device == 1 ? fopen("/dev/nvml-processes", "r") : NULL;
    unsigned room = *count, pid, mib;
    for (*count = 0; file && fscanf(file, "%u %u", &pid, &mib) == 2; ++*count) {
        if (*count < room) processes[*count] = (struct process){.pid = pid, .bytes = (unsigned long long)mib << 20};
    }
    if (file) fclose(file);
    return *count > room ? INSUFFICIENT_SIZE : 0;
}
